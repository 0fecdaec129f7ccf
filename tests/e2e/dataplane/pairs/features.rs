//! The features that are tried in pairs: their configuration, and which of them cannot meet in one request.

/// A setting of a service, or a property of a request. A new one also needs an entry in [`Feature::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    HostClass,
    HeaderClass,
    PathClass,
    CertificateClass,
    BearerToken,
    CookieToken,
    QueryToken,
    NestedClaim,
    InvalidToken,
    /// A page that is not in `allowedOrigins` opens a WebSocket with the cookie.
    ForeignOrigin,
    Tls,
    Http2,
    Http2Backend,
    WebSocket,
    UnknownUpgrade,
    EncodedPath,
    Cors,
    Preflight,
    WeightedBackends,
    QueryMatch,
    Rewrite,
    Redirect,
    HeaderEdits,
    BodyLimit,
    BodyTooLarge,
    Affinity,
    IdleTimeout,
    TrustedHop,
    /// A client that is no trusted hop sends the headers that only hops may set.
    UntrustedPeer,
    ProxyProtocol,
    WithinLimits,
    OverClientRate,
    OverClassRate,
    AddressLists,
    DeniedAddress,
}

use Feature::*;

/// The part of a service's document that holds a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Listener,
    ListenerTls,
    Jwt,
    Route,
    Upstream,
    /// The class that the request should get.
    Class,
}

/// A setting as YAML, with its place.
pub(super) type Setting = (Section, &'static str);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Selector {
    Host,
    Header,
    Path,
    Certificate,
    Token,
}

const CORS: &str = "cors: { allowOrigins: ['https://app.test'], allowMethods: [PUT], allowCredentials: true }";
const HEADER_EDITS: [Setting; 2] = [
    (Section::Route, "requestHeaderModifier: { set: [{ name: x-edit, value: request }] }"),
    (Section::Route, "responseHeaderModifier: { set: [{ name: x-edit, value: response }] }"),
];
const WITHIN_LIMITS: [Setting; 2] = [
    (Section::Listener, "clientLimits: { requests: { perSecond: 1000 }, connections: 100 }"),
    (Section::Class, "rateLimit: { perSecond: 1000 }"),
];
const TOKEN_LOCATIONS: &str =
    "from: { cookie: session, queryParam: access_token }, allowedOrigins: ['https://app.test']";

impl Feature {
    pub(super) const ALL: &[Self] = &[
        HostClass,
        HeaderClass,
        PathClass,
        CertificateClass,
        BearerToken,
        CookieToken,
        QueryToken,
        NestedClaim,
        InvalidToken,
        ForeignOrigin,
        Tls,
        Http2,
        Http2Backend,
        WebSocket,
        UnknownUpgrade,
        EncodedPath,
        Cors,
        Preflight,
        WeightedBackends,
        QueryMatch,
        Rewrite,
        Redirect,
        HeaderEdits,
        BodyLimit,
        BodyTooLarge,
        Affinity,
        IdleTimeout,
        TrustedHop,
        UntrustedPeer,
        ProxyProtocol,
        WithinLimits,
        OverClientRate,
        OverClassRate,
        AddressLists,
        DeniedAddress,
    ];

    /// The features without which this one has no meaning.
    pub(super) fn implied(self) -> &'static [Self] {
        match self {
            CertificateClass => &[Tls],
            ForeignOrigin => &[WebSocket, CookieToken],
            Preflight => &[Cors],
            BodyTooLarge => &[BodyLimit],
            DeniedAddress => &[AddressLists],
            _ => &[],
        }
    }

    /// The features that cannot be combined with this one. Each conflict is listed under only one of its two features.
    pub(super) fn excluded(self) -> &'static [Self] {
        match self {
            // A handshake is a GET without a body, in HTTP/1.1 on both sides, and a backend must answer it.
            WebSocket => &[Http2, Http2Backend, UnknownUpgrade, Preflight, BodyTooLarge, Redirect],
            // HTTP/2 has no `Upgrade` header.
            UnknownUpgrade => &[Http2],
            // These apply only to a request that is forwarded.
            Redirect => &[Rewrite, HeaderEdits, BodyLimit, WeightedBackends, IdleTimeout],
            // A preflight has no body.
            Preflight => &[BodyTooLarge],
            // Only a trusted hop may set the class header.
            UntrustedPeer => &[TrustedHop, HeaderClass],
            // They set the same keys.
            WithinLimits => &[OverClientRate, OverClassRate],
            // Either refusal would be right.
            ForeignOrigin => &[InvalidToken],
            _ => &[],
        }
    }

    pub(super) fn selector(self) -> Option<Selector> {
        match self {
            HostClass => Some(Selector::Host),
            HeaderClass => Some(Selector::Header),
            PathClass => Some(Selector::Path),
            CertificateClass => Some(Selector::Certificate),
            BearerToken | CookieToken | QueryToken | NestedClaim | InvalidToken | ForeignOrigin => {
                Some(Selector::Token)
            }
            _ => None,
        }
    }

    /// The settings that the feature needs, apart from a class's selector. `NAME` is replaced by the service's name.
    pub(super) fn settings(self) -> &'static [Setting] {
        match self {
            Tls => &[(Section::ListenerTls, "certificates: [PAIR(pairs)]")],
            CertificateClass => &[(Section::ListenerTls, "clientValidation: { caFile: DIR/ca.pem, optional: true }")],
            CookieToken | QueryToken => &[(Section::Jwt, TOKEN_LOCATIONS)],
            Http2Backend => &[(Section::Upstream, "protocol: http2")],
            Affinity => &[(Section::Upstream, "sessionAffinity: { cookie: route }")],
            Cors => &[(Section::Route, CORS)],
            WeightedBackends => &[(Section::Route, "backendRefs: [{ name: NAME }, { name: NAME-canary }]")],
            QueryMatch => &[(Section::Route, "queryParams: [{ name: beta, value: 'on' }]")],
            Rewrite => &[(Section::Route, "urlRewrite: { path: { replacePrefixMatch: /eu/v2 } }")],
            Redirect => &[(Section::Route, "requestRedirect: { path: { replacePrefixMatch: /eu/v2 } }")],
            HeaderEdits => &HEADER_EDITS,
            BodyLimit => &[(Section::Route, "maxBodySize: 8 B")],
            IdleTimeout => &[(Section::Route, "idleTimeout: 10s")],
            TrustedHop | UntrustedPeer => &[(Section::Listener, "trustedHops: [127.0.72.2]")],
            ProxyProtocol => &[(Section::Listener, "proxyProtocol: { from: [127.0.72.3] }")],
            WithinLimits => &WITHIN_LIMITS,
            OverClientRate => &[(Section::Listener, "clientLimits: { requests: { perSecond: 1 } }")],
            OverClassRate => &[(Section::Class, "rateLimit: { perSecond: 1 }")],
            // The hop and the load balancer are outside `allow`, so the lists must be applied to the client.
            AddressLists => &[(Section::Listener, "addresses: { allow: [127.80.0.0/14], deny: [127.81.0.0/16] }")],
            _ => &[],
        }
    }
}
