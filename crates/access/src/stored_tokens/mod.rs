//! The rules for creating, revoking and accepting stored access tokens.
//!
//! [`create`], [`revoke`] and [`resume`] each derive a [`Change`] from the [`Table`] of all tokens. The server stores
//! that change only if the table is still the same, and authenticates from its [`Cache`].

mod cache;
mod creation;
mod revocation;
mod table;
mod token;

pub use cache::Cache;
pub use creation::{DEFAULT_LIFETIME, NewCredential, create, draft};
pub use revocation::{resume, revoke};
pub use table::{Change, Table, USER_TOKENS_MAX};
pub use token::{SECRET_PREFIX, StoredToken, TokenState};
