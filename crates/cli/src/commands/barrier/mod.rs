//! `sendoff barrier`: creates, acknowledges, inspects and changes barriers.

mod ack;
mod change;
mod consume;
mod create;
mod lines;
mod read;
mod results;
mod text;
mod token;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use sendoff_core::barrier::{Answer, BarrierId, Json, MemberName, Refusal, RefusalCode};
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_server::json::Members;

use crate::arguments::{BarrierCommand, MembersArguments};
use crate::configuration::{Configuration, parse_duration};
use crate::exit::{CommandResult, Failure};
use crate::members::{from_json, from_lines};
use crate::output::Format;
use crate::store::Store;

/// Runs the subcommand on a tenant's barriers. An empty `tenant` selects those without one.
pub(crate) async fn run(
    configuration: &Configuration,
    tenant: &str,
    command: &BarrierCommand,
    format: Format,
) -> CommandResult {
    let barrier =
        |id: &str| BarrierId::of_tenant(tenant, id).map_err(|error| invalid_input(&error));
    match command {
        BarrierCommand::Create(create) => {
            self::create::run(configuration, barrier(&create.id)?, create, format).await
        }
        BarrierCommand::Ack(ack) if ack.lines => {
            lines::run(configuration, barrier(&ack.id)?, ack, format).await
        }
        BarrierCommand::Ack(ack) => {
            self::ack::run(configuration, barrier(&ack.id)?, ack, format).await
        }
        BarrierCommand::Consume => consume::run(configuration, tenant, format).await,
        BarrierCommand::Status(which) => {
            read::status(configuration, &barrier(&which.id)?, format).await
        }
        BarrierCommand::Why(which) => read::why(configuration, &barrier(&which.id)?, format).await,
        BarrierCommand::List(list) => read::list(configuration, tenant, list, format).await,
        BarrierCommand::Results(results) => {
            self::results::run(configuration, barrier(&results.id)?, results, format).await
        }
        BarrierCommand::Cancel { id, abort } => {
            change::cancel(configuration, &barrier(id)?, *abort, format).await
        }
        BarrierCommand::Retry(which) => {
            change::retry(configuration, &barrier(&which.id)?, format).await
        }
        BarrierCommand::Seal(which) => {
            change::seal(configuration, &barrier(&which.id)?, format).await
        }
        BarrierCommand::Grow(grow) => {
            change::grow(configuration, &barrier(&grow.id)?, grow, format).await
        }
        BarrierCommand::Reopen(reopen) => {
            change::reopen(configuration, &barrier(&reopen.id)?, reopen, format).await
        }
        BarrierCommand::Exclude(member) => {
            change::exclude(configuration, &barrier(&member.id)?, member, format).await
        }
        BarrierCommand::Reconcile(which) => {
            change::reconcile(configuration, &barrier(&which.id)?, format).await
        }
        BarrierCommand::Token(token) => {
            self::token::run(configuration, &barrier(&token.id)?, token, format).await
        }
    }
}

/// Opens the store and checks its schema.
async fn open(configuration: &Configuration) -> Result<Store, Failure> {
    let store = Store::open(configuration, false)?;
    store.check_schema_if_allowed().await?;
    Ok(store)
}

const READING: &str = "reading the command line";

/// Converts an argument to a member name, byte for byte.
fn member(name: &OsStr) -> Result<MemberName, Failure> {
    MemberName::new(name.as_bytes()).map_err(|error| invalid_input(&error))
}

fn invalid_input(error: &Error) -> Failure {
    let code = match error.kind() {
        ErrorKind::TooLarge => RefusalCode::TooLarge,
        _ => RefusalCode::Invalid,
    };
    Failure::refused(READING, Refusal::new(code, error.to_string()))
}

/// Parses a flag's duration.
fn duration(flag: &'static str, text: &str) -> Result<Duration> {
    parse_duration(text).map_err(|why| {
        Error::invalid(READING, format!("{flag}: {why}")).advice("write 90s, 10m, 2h or 3d")
    })
}

/// Parses a flag's JSON. The error does not quote the value.
fn json(flag: &'static str, text: Option<&str>) -> Result<Option<Json>> {
    text.map(|text| {
        Json::parse(text.trim_start_matches(sendoff_core::text::BYTE_ORDER_MARK)).map_err(|error| {
            Error::invalid(READING, format!("{flag} is not JSON"))
                .caused_by(error)
                .advice(format!("quote it for the shell: {flag} '{{\"ref\": 7}}'"))
        })
    })
    .transpose()
}

/// Reads the members file on a blocking thread.
async fn members(arguments: &MembersArguments) -> Result<Members, Failure> {
    type Read = fn(&Path) -> Result<Members, Failure>;
    let (path, read): (_, Read) = match (&arguments.members_file, &arguments.members_json) {
        (Some(path), _) => (path.clone(), from_lines),
        (None, Some(path)) => (path.clone(), from_json),
        // clap requires one of the two.
        (None, None) => return Ok(Members::default()),
    };
    tokio::task::spawn_blocking(move || read(&path)).await.map_err(|error| {
        Error::new(ErrorKind::Unexpected, "reading the members").caused_by(error)
    })?
}

/// Converts a store error or a refusal into a failure.
fn or_failure<T>(
    store: &Store,
    operation: &'static str,
    answer: Result<Answer<T>>,
) -> Result<T, Failure> {
    answer
        .map_err(|error| store.explain(error))?
        .map_err(|refusal| Failure::refused(operation, refusal))
}

/// Unwraps a lookup, turning `None` into a `not_found` refusal.
fn require_found<T>(
    store: &Store,
    operation: &'static str,
    id: &BarrierId,
    answer: Result<Option<T>>,
) -> Result<T, Failure> {
    answer
        .map_err(|error| store.explain(error))?
        .ok_or_else(|| Failure::refused(operation, Refusal::not_found(id)))
}
