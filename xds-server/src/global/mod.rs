//! The global store, which holds database records, locks and stored access tokens. It is the server's own store unless
//! `--global-store` names another.
//!
//! Database records can be moved to a separate global store. Old records stay in the servers' own store, so a server
//! that has had `--databases` with `--global-store` refuses to start with the first alone, and `--restore-global`
//! refuses that store's backups.

mod backup;
mod flags;
mod health;

pub(crate) use flags::Flags;
pub(crate) use health::GlobalStoreHealth;
