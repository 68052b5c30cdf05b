//! SQL and row conversions that several databases share.

#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod barrier;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod inbox;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod outbox;
pub(crate) mod seen;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) mod value;
