//! Validated names, and dense indexes that are valid for one fleet revision.

use std::fmt;

/// An invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}")]
pub struct NameError {
    /// The rejected text.
    pub text: String,
    /// A description of the valid format.
    pub expected: &'static str,
}

/// A single-segment name: 1 to 63 lower-case letters, digits, `-`, `_` and `.`, starting with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

impl Name {
    pub fn new(text: &str) -> Result<Self, NameError> {
        let first = text.as_bytes().first().copied().unwrap_or(b'-');
        let valid = text.len() <= 63
            && (first.is_ascii_lowercase() || first.is_ascii_digit())
            && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.'));
        let expected = "a name (a-z, 0-9, `-`, `_`, `.`; 1 to 63 characters; a letter or digit first)";
        if valid { Ok(Self(text.to_owned())) } else { Err(NameError { text: text.to_owned(), expected }) }
    }
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// `provider/region`, as operators write it: `aws/us-east-1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionName {
    pub provider: Name,
    /// The region's own name, unique within the provider.
    pub region: Name,
}
impl RegionName {
    /// Parses and validates `provider/region`.
    pub fn new(text: &str) -> Result<Self, NameError> {
        let bad =
            || NameError { text: text.to_owned(), expected: "a region (`provider/region`, as in `aws/us-east-1`)" };
        let (provider, region) = text.split_once('/').ok_or_else(bad)?;
        Ok(Self { provider: Name::new(provider).map_err(|_| bad())?, region: Name::new(region).map_err(|_| bad())? })
    }
}
impl fmt::Display for RegionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.provider, self.region)
    }
}

/// A country by ISO 3166-1 alpha-2, upper case: `DE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Jurisdiction([u8; 2]);
impl Jurisdiction {
    pub fn new(text: &str) -> Result<Self, NameError> {
        let expected = "a country (two upper-case letters of ISO 3166-1, as in `DE`)";
        match text.as_bytes() {
            [a, b] if a.is_ascii_uppercase() && b.is_ascii_uppercase() => Ok(Self([*a, *b])),
            _ => Err(NameError { text: text.to_owned(), expected }),
        }
    }
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("??")
    }
}
impl fmt::Display for Jurisdiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// SHA-256 of a fleet's canonical encoding: equal content, equal revision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(pub [u8; 32]);
impl Revision {
    /// The first eight bytes, big-endian. Gossip uses this to identify a revision.
    #[must_use]
    pub fn short(&self) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|i| self.0[i]))
    }
}
impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Revision({self})")
    }
}

macro_rules! index {
    ($($(#[$doc:meta])* $name:ident($repr:ty);)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $repr);
        impl $name {
            /// The position as a slice index.
            #[must_use]
            pub fn at(self) -> usize {
                self.0 as usize
            }
        }
        impl From<usize> for $name {
            /// Saturates, which cannot happen in practice: `config` limits every list to far below the index type's
            /// range.
            fn from(i: usize) -> Self {
                Self(<$repr>::try_from(i).unwrap_or(<$repr>::MAX))
            }
        }
    )*};
}

index! {
    /// Position in [`crate::Fleet::providers`].
    ProviderIx(u16);
    /// Position in [`crate::Fleet::areas`].
    AreaIx(u16);
    /// Position in [`crate::Fleet::regions`].
    RegionIx(u16);
    /// Position in [`crate::Fleet::services`].
    ServiceIx(u32);
    /// Position in [`crate::Fleet::classes`].
    ClassIx(u32);
    /// Position in [`crate::Fleet::endpoints`]; also the target index of vantage reports of that revision.
    EndpointIx(u32);
    /// Position in [`crate::Fleet::vantages`].
    VantageIx(u16);
    /// Position in [`crate::Fleet::groups`].
    GroupIx(u16);
    /// Position in [`crate::Kubernetes::clusters`].
    ClusterIx(u16);
    /// Position in [`crate::Kubernetes::placements`].
    PlacementIx(u32);
    /// Position in [`crate::Kubernetes::pools`].
    PoolIx(u32);
    /// Position in [`crate::Ingress::edges`].
    EdgeIx(u16);
    /// Position in [`crate::Ingress::names`].
    DnsNameIx(u16);
}
