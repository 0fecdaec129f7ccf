//! Where a request may carry a token, and the metadata from which routes learn about it. The same for both proxies.

/// The metadata namespace that lists the names of a request's cookies and query parameters, under [`Location::name`].
///
/// Envoy verifies only the first cookie or parameter of a name, and only in its usual spelling. A backend may read
/// another, so routes need to see them all. Each list has the [`plain_name`]s in order, with `;` on both sides of each.
pub const NAMES: &str = "tidegate.names";
/// A header that Envoy sets before it first selects a route. It says which of the filters below will run.
pub const FILTERS_HEADER: &str = "x-tidegate-token-filters";
/// In [`FILTERS_HEADER`]: the filter that verifies tokens.
pub const VERIFYING_FILTER: &str = "verify";
/// In [`FILTERS_HEADER`]: the filter that fills [`NAMES`].
pub const NAMES_FILTER: &str = "names";
/// The regex that tests whether a claim is present, in the only form that released versions of `edge-proxy` accept.
pub const ANY_STRING: &str = "(?s).*";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// `Authorization: Bearer`.
    Header,
    Cookie,
    Query,
}

impl Location {
    pub const ALL: [Self; 3] = [Self::Header, Self::Cookie, Self::Query];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Header => "header",
            Self::Cookie => "cookie",
            Self::Query => "query",
        }
    }

    /// The key under which the JWT filter's metadata holds the claims of a verified token from here.
    #[must_use]
    pub fn claims_key(self) -> &'static str {
        match self {
            Self::Header => crate::extensions::CLAIMS,
            Self::Cookie => "cookie_claims",
            Self::Query => "query_claims",
        }
    }

    /// The name of the JWT filter's provider that verifies the tokens of `service` from here.
    #[must_use]
    pub fn provider(self, service: &str) -> String {
        match self {
            Self::Header => service.to_owned(),
            Self::Cookie | Self::Query => format!("{service}/{}", self.name()),
        }
    }
}

/// One form for all spellings of a cookie's or parameter's name that some backend treats as equal. ASP.NET ignores
/// case, PHP turns `.` into `_`, and many read `name[]` as `name`.
#[must_use]
pub fn plain_name(name: &[u8]) -> String {
    let plain = |byte: u8| {
        let is_kept = byte.is_ascii_alphanumeric() || byte == b'-';
        if is_kept { char::from(byte.to_ascii_lowercase()) } else { '_' }
    };
    percent_decoded(name).into_iter().take_while(|byte| *byte != b'[').map(plain).collect()
}

/// Decodes each `%` that two hex digits follow.
#[must_use]
pub fn percent_decoded(text: &[u8]) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        if *byte == b'%'
            && let [high, low, after @ ..] = tail
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            decoded.push((high * 16 + low) as u8);
            rest = after;
        } else {
            decoded.push(*byte);
        }
    }
    decoded
}
