//! Options for an [`super::App`].

use std::time::Duration;

use crate::babelqueue::DEFAULT_QUEUE;

/// The default number of attempts per message.
pub const DEFAULT_MAX_ATTEMPTS: u32 = 3;
/// The default suffix that turns a queue's name into that of its dead-letter queue.
pub const DEFAULT_DEAD_LETTER_SUFFIX: &str = ".dlq";
/// The default time to wait for the next message.
pub const DEFAULT_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The default time that a running handler gets after a stop.
pub const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// What to do with a message whose URN has no handler.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UnknownUrnStrategy {
    /// Treat it as a handler failure: retry it, then dead-letter or drop it.
    #[default]
    Fail,
    /// Drop it.
    Delete,
    /// Return it to its queue unchanged, for another consumer.
    Release,
    /// Dead-letter it immediately, even if `dead_letter` is off.
    DeadLetter,
}

/// Options for an app. Zero or an empty string selects the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppOptions {
    /// The queue to consume from and publish to. Defaults to [`DEFAULT_QUEUE`].
    pub queue: String,
    /// Attempts per message. Defaults to [`DEFAULT_MAX_ATTEMPTS`].
    pub max_attempts: u32,
    /// What to do with a message whose URN has no handler.
    pub on_unknown_urn: UnknownUrnStrategy,
    /// Whether permanently failed messages go to the dead-letter queue. Defaults to `true`, unlike in
    /// BabelQueue's SDKs. With `false` they are dropped with a warning.
    pub dead_letter: bool,
    /// The suffix of the dead-letter queue's name. Defaults to [`DEFAULT_DEAD_LETTER_SUFFIX`].
    pub dead_letter_suffix: String,
    /// How long to wait for the next message. Defaults to [`DEFAULT_POLL_TIMEOUT`].
    pub poll_timeout: Duration,
    /// How long a running handler gets after a stop. Defaults to [`DEFAULT_SHUTDOWN_TIMEOUT`].
    pub shutdown_timeout: Duration,
}

impl Default for AppOptions {
    fn default() -> Self {
        Self {
            queue: String::new(),
            max_attempts: 0,
            on_unknown_urn: UnknownUrnStrategy::default(),
            dead_letter: true,
            dead_letter_suffix: String::new(),
            poll_timeout: Duration::ZERO,
            shutdown_timeout: Duration::ZERO,
        }
    }
}

impl AppOptions {
    /// Fills in the defaults.
    pub(super) fn resolved(mut self) -> Self {
        for (text, default) in [
            (&mut self.queue, DEFAULT_QUEUE),
            (&mut self.dead_letter_suffix, DEFAULT_DEAD_LETTER_SUFFIX),
        ] {
            if text.is_empty() {
                default.clone_into(text);
            }
        }
        for (time, default) in [
            (&mut self.poll_timeout, DEFAULT_POLL_TIMEOUT),
            (&mut self.shutdown_timeout, DEFAULT_SHUTDOWN_TIMEOUT),
        ] {
            if time.is_zero() {
                *time = default;
            }
        }
        if self.max_attempts == 0 {
            self.max_attempts = DEFAULT_MAX_ATTEMPTS;
        }
        self
    }
}
