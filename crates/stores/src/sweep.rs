//! Combines the results of independent cleanup jobs.

use sendoff_core::{Error, ErrorKind, Result};

/// The jobs of one sweep. One that fails is logged, and the others still run.
#[derive(Default)]
pub(crate) struct Sweep {
    deleted: Option<u64>,
    error: Option<Error>,
}

impl Sweep {
    /// Records how many rows a job deleted. Fails only if later jobs cannot work either.
    pub(crate) fn record(&mut self, job: &str, result: Result<u64>) -> Result<()> {
        match result {
            Ok(rows) => *self.deleted.get_or_insert(0) += rows,
            Err(error) if matches!(error.kind(), ErrorKind::Unreachable | ErrorKind::ReadOnly) => {
                return Err(error);
            }
            Err(error) => {
                log_failure(job, &error);
                self.error.get_or_insert(error);
            }
        }
        Ok(())
    }

    /// The rows deleted, or the first error if every job failed.
    pub(crate) fn finish(self) -> Result<u64> {
        match (self.deleted, self.error) {
            (None, Some(error)) => Err(error),
            (deleted, _) => Ok(deleted.unwrap_or(0)),
        }
    }
}

pub(crate) fn log_failure(job: &str, error: &Error) {
    tracing::warn!(
        event = "cleanup_failed", job, kind = error.kind().as_str(), %error,
        "a cleanup job failed and will be retried"
    );
}
