//! Classifies the server's error replies and says what to fix.

use std::fmt;
use std::time::Duration;

use redis::{FromRedisValue, ServerError, Value};
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Error, ErrorKind, PublishError};

/// How long a topic waits while its key is unusable.
const KEY_WAIT: Duration = Duration::from_secs(5);

/// A failed command or connection.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) kind: ErrorKind,
    pub(super) detail: String,
    pub(super) advice: &'static str,
    /// Other keys may still work.
    is_about_key: bool,
}

impl Failure {
    pub(super) fn new(kind: ErrorKind, detail: impl fmt::Display, advice: &'static str) -> Self {
        Self { kind, detail: detail.to_string(), advice, is_about_key: false }
    }

    pub(super) fn network(detail: impl fmt::Display) -> Self {
        // With TLS 1.3, a refused certificate can look like any other closed connection.
        let advice = "check that the server is running, and whether it requires TLS (rediss://) \
                      or another client certificate";
        Self::new(ErrorKind::Unreachable, detail, advice)
    }

    fn of_reply(error: &ServerError) -> Self {
        // "Unknown command" goes on to quote the arguments: a password or a body.
        let text = error.details().and_then(|text| text.split(", with args").next());
        let (code, text) = (error.code(), text.unwrap_or_default().trim_end_matches('.'));
        let (kind, advice) = match code {
            "OOM" => {
                (ErrorKind::DiskFull, "Redis is out of memory: trim streams or raise maxmemory")
            }
            "MISCONF" => (ErrorKind::DiskFull, "check the server's disk"),
            "READONLY" => (ErrorKind::ReadOnly, USE_PRIMARY),
            "NOAUTH" | "WRONGPASS" => (ErrorKind::Denied, CHECK_LOGIN),
            "NOPERM" => (ErrorKind::Denied, "grant the user access with ACL SETUSER"),
            "NOREPLICAS" => (ErrorKind::Unreachable, "restore the replicas"),
            "WRONGTYPE" => (ErrorKind::Unexpected, "rename or delete that key"),
            _ => (ErrorKind::Unreachable, "check the server's log and configuration"),
        };
        let is_about_key = code == "WRONGTYPE"
            || (code == "NOPERM" && text.contains("to access"))
            || text.contains("exhausted the last possible ID");
        let detail = match code {
            "NOAUTH" => "NOAUTH authentication required".to_owned(),
            _ => format!("{code} {text}"),
        };
        Self { kind, detail, advice, is_about_key }
    }

    /// Prefixes the detail with the server or key concerned.
    pub(super) fn at(self, place: impl fmt::Display) -> Self {
        Self { detail: format!("{place}: {}", self.detail), ..self }
    }

    /// Redis never rejects an entry for its content, so no reply counts as an attempt.
    pub(super) fn of_write(self, key: &str, is_only_key: bool) -> PublishError {
        if !self.is_about_key {
            return PublishError::unreachable(self.to_string());
        }
        let postponed = PublishClass::Postponed { wait: KEY_WAIT };
        let class = if is_only_key { PublishClass::Unreachable } else { postponed };
        PublishError::new(class, self.at(format_args!("key {key:?}")).to_string())
    }

    pub(super) fn into_error(self, address: impl fmt::Display) -> Error {
        let error = Error::new(self.kind, "reading the stream").subject(address.to_string());
        error.detail(self.detail).advice(self.advice)
    }
}

pub(super) const CHECK_LOGIN: &str = "check the user and password in the URL";
pub(super) const USE_PRIMARY: &str = "list the primary in the URL, or use Sentinel";

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.detail, self.advice)
    }
}

pub(super) fn parse<T: FromRedisValue>(reply: Option<Value>) -> Result<T, Failure> {
    if let Some(Value::ServerError(error)) = &reply {
        return Err(Failure::of_reply(error));
    }
    // The library's error would quote the reply, which may hold bodies.
    reply.and_then(|reply| T::from_redis_value(reply).ok()).ok_or_else(|| {
        Failure::new(ErrorKind::Unexpected, "unexpected reply", "use Redis 7 or later, or Valkey")
    })
}
