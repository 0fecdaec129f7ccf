//! Builds Envoy's protobuf messages.

/// Builds a message in the form of a struct literal. Fields that are left out have their default, or the value of a
/// final `..base`.
///
/// The messages of `envoy-types` are `#[non_exhaustive]`, so Rust allows no literal of them in another crate.
///
/// ```
/// use envoy_types::pb::envoy::config::core::v3::Locality;
/// use tidegate_xds::message;
///
/// let region = "eu-west-1".to_owned();
/// let whole = message!(Locality { region });
/// assert_eq!((&*whole.region, &*whole.zone), ("eu-west-1", ""));
/// let part = message!(Locality { zone: "a".to_owned(), ..whole });
/// assert_eq!((&*part.region, &*part.zone), ("eu-west-1", "a"));
/// ```
#[macro_export]
macro_rules! message {
    ($kind:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $crate::message!($kind { $($field $(: $value)?,)* ..Default::default() })
    };
    ($kind:path { $($field:ident $(: $value:expr)?,)* ..$base:expr }) => {{
        let mut built: $kind = $base;
        $($crate::message!(@set built, $field $(, $value)?);)*
        built
    }};
    (@set $built:ident, $field:ident) => {
        $built.$field = $field
    };
    (@set $built:ident, $field:ident, $value:expr) => {
        $built.$field = $value
    };
}
