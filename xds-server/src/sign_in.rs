//! Sign-in with OpenID Connect. `adapters` supplies the provider's keys.

pub(crate) use tidegate_access::sign_in::{ProviderKeys, SignIn, is_id_token};
