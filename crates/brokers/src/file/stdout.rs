//! The standard output publisher.

use std::io::{self, ErrorKind as IoKind, Write};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use sendoff_core::publisher::{PublishClass, RunLimits, RunResult};
use sendoff_core::{Message, PublishError, Publisher};

use crate::file::journal::{is_full, reason};
use crate::file::writer::{Line, RUN_LIMITS, Sink, Writer};

/// Writes messages to standard output as JSON lines, in the file target's format. A message is
/// confirmed once it is written and flushed.
#[derive(Debug, Default)]
pub struct StdoutPublisher {
    writer: OnceLock<Result<Writer, PublishError>>,
}

impl StdoutPublisher {
    /// Creates a publisher to this process's standard output.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn writer(&self) -> Result<&Writer, PublishError> {
        self.writer
            .get_or_init(|| {
                Writer::start(Stdout::default()).map_err(|error| {
                    PublishError::unreachable(format!(
                        "cannot start the standard output thread: {error}"
                    ))
                })
            })
            .as_ref()
            .map_err(Clone::clone)
    }
}

#[derive(Default)]
struct Stdout {
    /// The last line may be incomplete, so the next write must start a new line.
    torn: bool,
}

impl Sink for Stdout {
    fn commit(&mut self, lines: &[u8]) -> Result<(), PublishError> {
        write(&mut io::stdout().lock(), &mut self.torn, lines).map_err(|error| match error.kind() {
            IoKind::BrokenPipe => PublishError::unreachable(
                "standard output was closed (broken pipe): restart with a reader attached",
            ),
            _ => PublishError::new(
                if is_full(&error) { PublishClass::Unreachable } else { PublishClass::Lost },
                format!("cannot write to standard output: {}", reason(&error)),
            ),
        })
    }
}

fn write(to: &mut impl Write, torn: &mut bool, lines: &[u8]) -> io::Result<()> {
    if *torn {
        to.write_all(b"\n")?;
    }
    *torn = true;
    to.write_all(lines)?;
    to.flush()?;
    *torn = false;
    Ok(())
}

#[async_trait]
impl Publisher for StdoutPublisher {
    fn address(&self) -> &'static str {
        "stdout:"
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        self.writer()?.write(Line::of(message)?).await
    }

    fn run_limits(&self, _: &Message) -> Option<RunLimits> {
        Some(RUN_LIMITS)
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        match self.writer() {
            Ok(writer) => writer.write_run(messages).await,
            Err(error) => RunResult::failed(0, error),
        }
    }

    async fn reset(&self) {
        if let Some(Ok(writer)) = self.writer.get() {
            writer.discard_waiting();
        }
    }

    async fn close(&self) {
        if let Ok(writer) = self.writer() {
            writer.close().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};

    use super::write;

    /// A writer that accepts a limited number of bytes.
    struct Full(Vec<u8>, usize);

    impl Write for Full {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let capacity = self.1.min(bytes.len());
            self.0.extend(&bytes[..capacity]);
            self.1 -= capacity;
            if capacity == 0 { Err(io::Error::other("full")) } else { Ok(capacity) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_partial_line_is_not_joined_to_the_next() {
        let (mut out, mut torn) = (Full(Vec::new(), 6), false);
        write(&mut out, &mut torn, b"{\"a\":1}\n").unwrap_err();
        write(&mut out, &mut torn, b"{\"b\":2}\n").unwrap_err();
        out.1 = 100;
        write(&mut out, &mut torn, b"{\"b\":2}\n").unwrap();
        write(&mut out, &mut torn, b"{\"c\":3}\n").unwrap();
        assert_eq!(out.0, b"{\"a\":1\n{\"b\":2}\n{\"c\":3}\n");
    }
}
