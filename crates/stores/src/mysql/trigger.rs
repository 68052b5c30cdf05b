//! Installs, repairs and removes the trigger that keeps ids unique.
//!
//! DDL commits by itself and senders run between the statements. So after each one, duplicates are
//! still refused and other sends succeed, and an interrupted change can be resumed.

use sendoff_core::{Error, ErrorKind, Result};

use super::connection::Connection;
use super::executor::Executor;
use super::sql::health::TEST_SEND;
use super::sql::trigger::{self as sql, Keys, STAND_IN, TRIGGER};

pub(super) async fn keys<E: Executor>(executor: &mut E) -> Result<Keys, E::Error> {
    let has_index = !executor.query(sql::HAS_INDEX, Vec::new()).await?.is_empty();
    Ok(if has_index { Keys::Outbox } else { Keys::Recorded })
}

/// What the catalog shows. MySQL hides triggers from users without the TRIGGER privilege.
pub(super) struct State {
    pub(super) is_off: bool,
    pub(super) exists: bool,
    /// The trigger's body ends in a semicolon, at which the restore of a dump stops.
    pub(super) breaks_dumps: bool,
    has_other_definer: bool,
    has_stand_in: bool,
}

impl State {
    pub(super) async fn read(connection: &mut Connection) -> Result<Self> {
        let triggers = connection.rows(sql::LIST.to_owned()).await?;
        let trigger = triggers.iter().find(|row| row.text(0) == TRIGGER);
        Ok(Self {
            is_off: keys(connection).await? == Keys::Outbox,
            exists: trigger.is_some(),
            breaks_dumps: trigger.is_some_and(|row| row.text(1).trim_end().ends_with(';')),
            has_other_definer: trigger.is_some_and(|row| row.bool(2)),
            has_stand_in: triggers.iter().any(|row| row.text(0) == STAND_IN),
        })
    }

    fn turn_off(&self) -> Vec<String> {
        let mut statements = Vec::new();
        statements.extend((!self.is_off).then(|| sql::ADD_INDEX.to_owned()));
        statements.extend(self.exists.then(|| sql::drop(TRIGGER)));
        statements.extend(self.has_stand_in.then(|| sql::drop(STAND_IN)));
        statements
    }

    fn turn_on(&self, creates: bool) -> Vec<String> {
        let replaces = creates && self.exists;
        let has_stand_in = self.has_stand_in || replaces;
        let lacks_keys = self.is_off || (creates && !has_stand_in);
        let mut statements = Vec::new();
        statements.extend((replaces && !self.has_stand_in).then(sql::create_stand_in));
        statements.extend(replaces.then(|| sql::drop(TRIGGER)));
        statements.extend(creates.then(|| sql::create(has_stand_in)));
        statements.extend(has_stand_in.then(|| sql::drop(STAND_IN)));
        statements.extend(lacks_keys.then(|| sql::RECORD_MISSING_KEYS.to_owned()));
        statements.extend(self.is_off.then(|| sql::DROP_INDEX.to_owned()));
        statements
    }
}

/// The statements that lead from the database's state to the wanted one.
pub(super) struct Plan {
    creates: bool,
    pub(super) statements: Vec<String>,
}

impl Plan {
    /// Without `wanted`, the database keeps its choice. In a complete schema, a trigger that this
    /// user cannot see is taken to exist.
    pub(super) async fn new(
        connection: &mut Connection,
        wanted: Option<bool>,
        is_complete: bool,
    ) -> Result<Self> {
        let state = State::read(connection).await?;
        if !wanted.unwrap_or(!state.is_off) {
            return Ok(Self { creates: false, statements: state.turn_off() });
        }
        let creates = if !state.exists {
            state.is_off || !is_complete
        } else if state.has_other_definer && !state.breaks_dumps {
            test_send(connection).await?.is_err_and(|error| blames_definer(&error))
        } else {
            state.breaks_dumps
        };
        Ok(Self { creates, statements: state.turn_on(creates) })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }

    /// Fails if the server would refuse to create the trigger. It changes nothing.
    pub(super) async fn check_privileges(&self, connection: &mut Connection) -> Result<()> {
        if !self.creates {
            return Ok(());
        }
        match connection.command(sql::PROBE).await {
            Err(error) if error.kind() == ErrorKind::Denied => Err(error
                .detail("this account may not create triggers; nothing was changed")
                .advice(
                    "migrate with the TRIGGER privilege and, if the binary log is on, with SUPER \
                     or log_bin_trust_function_creators = 1; or migrate with \
                     SENDOFF_MYSQL_TRIGGER=off (the setting `mysql.trigger`), which refuses a \
                     repeated id only until the first message is published",
                )),
            Err(error) if error.kind() != ErrorKind::SchemaMissing => Err(error),
            _ => Ok(()),
        }
    }
}

/// Sends a message and rolls it back. The inner result is whether the trigger recorded its id.
pub(super) async fn test_send(connection: &mut Connection) -> Result<Result<bool>> {
    connection.begin().await?;
    let recorded = connection.row(TEST_SEND.to_owned()).await;
    // Without a rollback the connection is closed, which has the same effect.
    let _ = connection.rollback().await;
    Ok(recorded.map(|row| row.bool(0)))
}

/// Whether a send failed because the account that the trigger runs as is gone or lacks privileges.
pub(super) fn blames_definer(error: &Error) -> bool {
    // The error code is the same for both accounts. The server translates its message, but not the
    // privilege and table that it names.
    let text = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
    let blames_sender = text.contains("INSERT") && text.contains("sendoff_outbox");
    error.kind() == ErrorKind::Denied && !blames_sender
}
