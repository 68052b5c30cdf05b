//! Interprets the server's errors.

use std::time::Duration;

use sendoff_core::publisher::PublishClass;
use sendoff_core::{Error, ErrorKind, Message, PublishError};

const ACCESS_REFUSED: u16 = 403;
const NOT_FOUND: u16 = 404;
const PRECONDITION_FAILED: u16 = 406;
const NOT_ALLOWED: u16 = 530;
pub(super) const PUBLISHING: &str = "publishing to RabbitMQ";

/// The code and text with which the server closed a channel or connection.
fn reply(error: &lapin::Error) -> Option<(u16, &str)> {
    match error.kind() {
        lapin::ErrorKind::ProtocolError(error) => {
            Some((error.get_id(), error.get_message().as_str()))
        }
        _ => None,
    }
}

/// Whether an exchange or queue does not exist. One whose node is down is also `NOT_FOUND`.
pub(super) fn is_missing(error: &lapin::Error) -> bool {
    matches!(reply(error), Some((NOT_FOUND, text)) if text.starts_with("NOT_FOUND - no "))
}

pub(super) fn is_denied(error: &lapin::Error) -> bool {
    matches!(reply(error), Some((ACCESS_REFUSED, _)))
}

/// Whether an exchange or queue was declared again with other arguments.
pub(super) fn is_inequivalent(error: &lapin::Error) -> bool {
    matches!(reply(error), Some((PRECONDITION_FAILED, _)))
}

pub(super) fn explain(operation: &'static str, error: &lapin::Error) -> Error {
    if matches!(error.kind(), lapin::ErrorKind::ParsingError(_)) {
        return Error::new(ErrorKind::Unreachable, operation)
            .detail("the server sent an invalid AMQP frame")
            .advice("check the port and scheme");
    }
    let (code, text) =
        reply(error).map_or_else(|| (0, error.to_string()), |(code, text)| (code, text.to_owned()));
    let (kind, advice) = match code {
        ACCESS_REFUSED if text.contains("Login") => {
            (ErrorKind::Denied, "check the user name and password, or the client certificate")
        }
        ACCESS_REFUSED if text.contains("configure access") => (
            ErrorKind::Denied,
            "grant `configure`: create=true needs it, and so does any lookup on RabbitMQ 4.2.6 and 4.3.0",
        ),
        ACCESS_REFUSED => (ErrorKind::Denied, "check the user's permissions"),
        NOT_ALLOWED => (ErrorKind::Denied, "check the virtual host and the user's access to it"),
        NOT_FOUND if is_missing(error) => {
            (ErrorKind::NotFound, "declare it, correct the name, or add create=true")
        }
        NOT_FOUND => (ErrorKind::Unreachable, "start the queue's node, or use a quorum queue"),
        _ if text.to_lowercase().contains("certificate") || text.contains("fatal alert") => {
            (ErrorKind::Denied, "check the host name and the URL's ca, cert and key")
        }
        _ => (
            ErrorKind::Unreachable,
            "check that RabbitMQ is running, and the host, port and scheme",
        ),
    };
    Error::new(kind, operation).detail(text).advice(advice)
}

/// Why the server closed a publishing channel. It does not say which publish caused that.
#[derive(Debug)]
pub(super) enum Rejection {
    Size {
        bytes_max: usize,
    },
    Topic(String),
    /// The exchange is missing or forbidden, which affects every message.
    Exchange(String),
    Other(String),
}

impl Rejection {
    /// `None` if the connection failed.
    pub(super) fn of(error: &lapin::Error) -> Option<Self> {
        let (code, text) = reply(error).filter(|_| error.is_amqp_soft_error())?;
        let limit = text.rsplit_once("max size ").and_then(|(_, limit)| limit.parse().ok());
        Some(match (code, limit) {
            (ACCESS_REFUSED, _) if text.contains("access to topic '") => {
                Self::Topic(text.to_owned())
            }
            (ACCESS_REFUSED | NOT_FOUND, _) => {
                Self::Exchange(explain(PUBLISHING, error).to_string())
            }
            (_, Some(bytes_max)) => Self::Size { bytes_max },
            _ => Self::Other(text.to_owned()),
        })
    }

    /// Whether the server is known to reject this message.
    pub(super) fn applies_to(&self, message: &Message) -> bool {
        match self {
            Self::Size { bytes_max } => message.body().len() > *bytes_max,
            Self::Topic(text) => text.contains(&format!("topic '{}' in exchange", message.topic())),
            Self::Exchange(_) => true,
            Self::Other(_) => false,
        }
    }

    pub(super) fn error(&self, message: &Message) -> PublishError {
        match self {
            Self::Size { bytes_max } => PublishError::too_large(format!(
                "the body is {} bytes; RabbitMQ's max_message_size is {bytes_max}",
                message.body().len()
            )),
            Self::Topic(text) => {
                postponed(5, &format!("{text}; check the user's topic permissions"))
            }
            Self::Exchange(text) => PublishError::unreachable(text),
            Self::Other(text) => PublishError::failed(text),
        }
    }
}

pub(super) fn returned(message: &Message) -> PublishError {
    PublishError::failed(format!(
        "RabbitMQ returned the message: no queue is bound for the routing key {:?}; bind one, or \
         give the exchange an alternate exchange",
        message.topic()
    ))
}

pub(super) fn nacked() -> PublishError {
    postponed(1, "a queue is full or unavailable (nack); check its consumers and max-length")
}

fn postponed(seconds: u64, detail: &str) -> PublishError {
    PublishError::new(PublishClass::Postponed { wait: Duration::from_secs(seconds) }, detail)
}
