//! Resource limits for one script call.

use std::time::Duration;

use sendoff_core::{Error, Result};

/// The highest allowed limit on backend calls per script call.
pub const OPS_CEILING: u32 = 10_000;
/// Maximum size of a bucket object or a request body.
pub const OBJECT_BYTES_MAX: usize = 16 << 20;
/// Maximum delay of a queue message: the lifetime of a barrier.
pub const DELAY_MAX: Duration = sendoff_core::barrier::LIVES;

/// The limits of one call. Start from the default and change what you need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Backend calls: reads and writes of items, barriers, objects and messages. Default 1,000, at
    /// most [`OPS_CEILING`].
    pub data_ops_max: u32,
    /// CPU time. Default 1 s, at most 60 s.
    pub cpu: Duration,
    /// Wall time, including waits. Default 5 s, at most 60 s.
    pub wall: Duration,
    /// Memory of the VM. Default 64 MiB, 1 MiB to 1 GiB.
    pub memory_bytes: usize,
    /// Log lines; further ones are dropped and counted. Default 200.
    pub log_lines_max: usize,
    /// Total output of messages, objects, items and log lines. Default 64 MiB.
    pub output_bytes_max: usize,
    /// Calls of host functions, including local ones such as JSON encoding. Default 1,000,000.
    pub host_calls_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            data_ops_max: 1_000,
            cpu: Duration::from_secs(1),
            wall: Duration::from_secs(5),
            memory_bytes: 64 << 20,
            log_lines_max: 200,
            output_bytes_max: 64 << 20,
            host_calls_max: 1_000_000,
        }
    }
}

impl Limits {
    /// Checks every limit.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] naming the first limit that is out of range.
    pub fn check(&self) -> Result<()> {
        let refuse = |what: String| Err(Error::invalid("checking script limits", what));
        let minute = Duration::from_secs(60);
        if self.data_ops_max == 0 || self.data_ops_max > OPS_CEILING {
            return refuse(format!(
                "max_data_ops is {}; it must be between 1 and {OPS_CEILING}",
                self.data_ops_max
            ));
        }
        if self.cpu.is_zero() || self.cpu > minute {
            return refuse("the CPU time limit must be between 1 ms and 60 s".to_owned());
        }
        if self.wall < self.cpu || self.wall > minute {
            return refuse(
                "the wall time limit must be between the CPU time limit and 60 s".to_owned(),
            );
        }
        if self.memory_bytes < 1 << 20 || self.memory_bytes > 1 << 30 {
            return refuse("the memory limit must be between 1 MiB and 1 GiB".to_owned());
        }
        if self.log_lines_max > 10_000 || self.output_bytes_max > 1 << 30 {
            return refuse(
                "the limits cannot exceed 10,000 log lines or 1 GiB of output".to_owned(),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Limits;

    #[test]
    fn the_number_of_backend_calls_has_a_ceiling() {
        assert!(Limits { data_ops_max: 10_000, ..Limits::default() }.check().is_ok());
        let over = Limits { data_ops_max: 10_001, ..Limits::default() }.check().unwrap_err();
        assert!(over.to_string().contains("10001") && over.to_string().contains("10000"), "{over}");
    }
}
