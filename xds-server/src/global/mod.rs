//! The global store, which holds database records and locks. It is the server's own store unless `--global-store` names another.

mod backup;
mod flags;
mod health;

pub(crate) use flags::Flags;
pub(crate) use health::GlobalStoreHealth;
