//! The global store, which holds database records. It is the server's own store unless `--global-store` names another.

mod flags;

pub(crate) use flags::Flags;
