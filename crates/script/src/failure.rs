//! Errors of scripts and of the host functions that they call.

use std::fmt;

use sendoff_core::barrier::{Refusal, RefusalCode};
use sendoff_core::store::{ERROR_CHARS_MAX, clean_error};
use sendoff_core::text::without_body_values;
use sendoff_core::{Error, ErrorKind};

/// Maximum length of a script's error message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2_000;
/// Starts the traceback at the end of an error message.
pub(crate) const TRACEBACK: &str = " (traceback: ";

/// A stable error code ([`Code::as_str`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Code {
    /// The script, or a module that it requires, does not compile.
    Syntax,
    /// The script raised an error of its own.
    Raised,
    /// A host function got an invalid argument.
    Invalid,
    /// A size limit was exceeded.
    TooLarge,
    /// The requested resource does not exist.
    NotFound,
    /// A value cannot be encoded as JSON, or text is not valid JSON.
    Json,
    /// The tenant lacks access: it has no queue or no such bucket, or the address is forbidden.
    Denied,
    /// The CPU time limit was reached.
    CpuLimit,
    /// The wall time limit was reached.
    WallLimit,
    /// The memory limit was reached.
    MemoryLimit,
    /// The limit on backend calls was reached.
    OpsLimit,
    /// Too many output bytes or host calls.
    OutputLimit,
    /// Every commit attempt conflicted, because data that the script had read was changed.
    Conflict,
    /// The store or a bucket is unavailable.
    Unavailable,
    /// A barrier rejected the operation.
    Barrier(RefusalCode),
}

impl Code {
    /// Returns the code as it appears in scripts, logs and the quarantine.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Syntax => "syntax",
            Self::Raised => "raised",
            Self::Invalid => "invalid",
            Self::TooLarge => "too_large",
            Self::NotFound => "not_found",
            Self::Json => "json",
            Self::Denied => "denied",
            Self::CpuLimit => "cpu_limit",
            Self::WallLimit => "wall_limit",
            Self::MemoryLimit => "memory_limit",
            Self::OpsLimit => "ops_limit",
            Self::OutputLimit => "output_limit",
            Self::Conflict => "commit_conflict",
            Self::Unavailable => "unavailable",
            Self::Barrier(code) => code.as_str(),
        }
    }

    /// Returns whether this is a resource limit, which ends the script even if it is caught.
    #[must_use]
    pub fn is_limit(self) -> bool {
        matches!(
            self,
            Self::CpuLimit
                | Self::WallLimit
                | Self::MemoryLimit
                | Self::OpsLimit
                | Self::OutputLimit
        )
    }
}

/// A host function's error, which a script sees as `code` and `message`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostError {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl HostError {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::Invalid, message)
    }
}

impl From<Refusal> for HostError {
    fn from(refusal: Refusal) -> Self {
        Self::new(Code::Barrier(refusal.code()), refusal.to_string())
    }
}

impl From<Error> for HostError {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::Invalid => Code::Invalid,
            ErrorKind::TooLarge => Code::TooLarge,
            ErrorKind::NotFound => Code::NotFound,
            _ => Code::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

/// A failed script call. None of its effects were applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptError {
    /// The stable error code.
    pub code: Code,
    /// The tenant.
    pub tenant: String,
    /// The script.
    pub script: String,
    /// The description on one line, with the location and a traceback if known.
    pub message: String,
}

impl ScriptError {
    pub(crate) fn new(code: Code, tenant: &str, script: &str, message: impl AsRef<str>) -> Self {
        let message = message.as_ref();
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
            .replace(|c: char| c.is_control(), " ");
        Self { code, tenant: tenant.to_owned(), script: script.to_owned(), message }
    }

    /// Removes a body's values from an error that the script raised, since every operator can read it.
    pub(crate) fn remove_values_of(&mut self, body: &[u8]) {
        if self.code != Code::Raised {
            return;
        }

        let frames_at = self.message.rfind(TRACEBACK).unwrap_or(self.message.len());
        let (located, frames) = self.message.split_at(frames_at);
        let raised = located
            .strip_prefix(&format!("{}:", self.script))
            .map_or(located, |rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
        let location = &located[..located.len() - raised.len()];

        self.message = format!("{location}{}{frames}", without_body_values(raised, [(body, None)]));
    }

    /// Returns the text to store with a message. If it is too long, the traceback is what stays.
    pub(crate) fn abridged(&self) -> String {
        let text = self.to_string();
        let Some(at) = text.rfind(TRACEBACK) else { return text };
        let (head, traceback) = (clean_error(&text[..at]), &text[at..]);
        match ERROR_CHARS_MAX.checked_sub(traceback.chars().count() + "...".len()) {
            Some(room) if head.chars().count() > room => {
                format!("{}...{traceback}", head.chars().take(room).collect::<String>())
            }
            _ => text,
        }
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { code, tenant, script, message } = self;
        write!(
            f,
            "the script {script} of the tenant {tenant} failed ({}): {message}",
            code.as_str()
        )
    }
}

impl std::error::Error for ScriptError {}
