//! Errors that a retry cannot fix.

use std::error::Error;
use std::fmt;

use super::PublishError;

/// An error that a retry cannot fix. The relay or consumer quarantines the message.
///
/// ```
/// use sendoff_core::publisher::{is_permanent, permanent};
/// let refused = permanent("x".parse::<u8>()).unwrap_err();
/// assert_eq!(refused.to_string(), "permanent: invalid digit found in string");
/// assert!(is_permanent(&refused));
/// assert_eq!(permanent("7".parse::<u8>()).unwrap(), 7);
/// ```
#[derive(Debug)]
pub struct Permanent(Box<dyn Error + Send + Sync>);

impl Permanent {
    /// Marks an error as permanent.
    #[must_use]
    pub fn of(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(cause.into())
    }

    /// The wrapped error.
    #[must_use]
    pub fn cause(&self) -> &(dyn Error + Send + Sync + 'static) {
        self.0.as_ref()
    }
}

impl fmt::Display for Permanent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "permanent: {}", self.0)
    }
}

impl Error for Permanent {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.0.as_ref())
    }
}

impl From<Permanent> for PublishError {
    /// Lets a publisher use `?`: the relay quarantines the message.
    fn from(error: Permanent) -> Self {
        Self::permanent(error.to_string())
    }
}

/// Marks a result's error as permanent.
///
/// # Errors
/// [`Permanent`], with the result's own error as its cause.
pub fn permanent<T, E: Into<Box<dyn Error + Send + Sync>>>(
    result: Result<T, E>,
) -> Result<T, Permanent> {
    result.map_err(Permanent::of)
}

/// Whether the error or one of its causes is [`Permanent`] or a permanent [`PublishError`].
#[must_use]
pub fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        let by_publisher = error
            .downcast_ref::<PublishError>()
            .is_some_and(|error| error.quarantine_reason().is_some());
        if by_publisher || error.is::<Permanent>() {
            return true;
        }
        next = error.source();
    }
    false
}
