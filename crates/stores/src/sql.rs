//! SQL and row conversions that several databases share.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod action;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod admin;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod barrier;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod browse;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod delivery;
pub(crate) mod dialect;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod inbox;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod lease;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod locks;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod nested;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod outbox;
pub(crate) mod seen;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod sequence;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod step;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) mod time;
#[cfg_attr(
    not(any(feature = "mysql", feature = "sqlite")),
    allow(dead_code, reason = "PostgreSQL only reads rows")
)]
pub(crate) mod value;
