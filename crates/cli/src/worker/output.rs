//! Writes lines to the application. A thread does that, because a full pipe blocks.

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::watch;

use super::protocol::{self, Outgoing};

/// Waiting lines are joined into one write of up to this size, which is about what a pipe holds.
const WRITE_BYTES: usize = 64 << 10;
/// An application that reads at all is never this far behind.
const BACKLOG_LINES: usize = 4_096;
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Output {
    lines: mpsc::Sender<Vec<u8>>,
    unwritten: watch::Sender<usize>,
}

impl Output {
    pub(super) fn start() -> Self {
        let (lines, waiting) = mpsc::channel::<Vec<u8>>();
        let unwritten = watch::Sender::new(0);
        let output = Self { lines, unwritten: unwritten.clone() };
        std::thread::spawn(move || {
            for mut bytes in &waiting {
                let mut count = 1;
                while bytes.len() < WRITE_BYTES
                    && let Ok(next) = waiting.try_recv()
                {
                    bytes.extend(next);
                    count += 1;
                }
                // The reader notices an application that is gone.
                let _ = protocol::write(&bytes);
                unwritten.send_modify(|unwritten| *unwritten -= count);
            }
        });
        output
    }

    /// Queues a line without a limit. The caller must bound such lines, as concurrency bounds deliveries.
    pub(super) fn write(&self, line: &Outgoing<'_>) {
        self.unwritten.send_modify(|unwritten| *unwritten += 1);
        let _ = self.lines.send(line.line());
    }

    /// Writes a line unless the application has stopped reading. Returns whether it did.
    pub(super) fn offer(&self, line: &Outgoing<'_>) -> bool {
        let has_room = *self.unwritten.borrow() < BACKLOG_LINES;
        if has_room {
            self.write(line);
        }
        has_room
    }

    pub(super) async fn flush(&self) {
        let mut unwritten = self.unwritten.subscribe();
        let _ = tokio::time::timeout(FLUSH_WITHIN, unwritten.wait_for(|count| *count == 0)).await;
    }
}
