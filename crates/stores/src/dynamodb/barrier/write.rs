//! Turns a ledger into transaction actions, with the conditions that keep its decisions valid.
//!
//! - A member moves between rows only if its status is as read, so two acknowledgements of one
//!   member cannot both count.
//! - An acknowledgement that leaves others pending checks that one of them still is, so the last
//!   two cannot both miss the completion.
//! - One that leaves none checks the header's version, which growing, sealing and reopening change.
//! - A counting policy keeps its counts in the header, so each acknowledgement changes the header.

use sendoff_core::Result;
use sendoff_core::barrier::{BarrierId, MemberName};

use super::dispatch::{OPERATION, to_send_row};
use super::header::{Header, header_key};
use super::ledger::{Draft, Ledger};
use super::member::{Kind, MemberRecord, MemberState, is_pending};
use super::staging::{delete_other_rows, staged_row};
use crate::dynamodb::rows::{Key, Row, number};
use crate::dynamodb::sql;
use crate::dynamodb::store::DynamoDbStore;
use crate::dynamodb::table::{Action, Expression, TransactItem};

/// The most actions that the transaction itself spends on making members pending.
const PENDING_PARTS_MAX: usize = 4;

/// The writes that a ledger produces.
#[derive(Debug, Default)]
pub(in crate::dynamodb) struct Written {
    pub(in crate::dynamodb) parts: Vec<TransactItem>,
    /// Rows to write before the transaction, which are not read until it commits.
    pub(in crate::dynamodb) staged_rows: Vec<Row>,
    /// Barriers whose TTL must be extended before the transaction.
    pub(in crate::dynamodb) to_extend: Vec<Header>,
    /// Barriers that need more work after the transaction.
    pub(in crate::dynamodb) finish: Vec<BarrierId>,
}

impl Written {
    fn add(&mut self, key: Key, action: Action, condition: Option<Expression>) {
        self.parts.push(TransactItem { key, action, condition });
    }

    fn put(&mut self, row: Row, condition: Option<Expression>) -> Result<()> {
        self.add(row.key()?, Action::Put(row), condition);
        Ok(())
    }
}

impl DynamoDbStore {
    /// Makes the writes that precede the transaction. They have no effect until it commits.
    pub(in crate::dynamodb) async fn write_staged(&self, written: &Written) -> Result<()> {
        for header in &written.to_extend {
            self.extend_ttl(header).await?;
        }
        self.table.put_all(OPERATION, written.staged_rows.clone()).await
    }
}

impl Ledger<'_> {
    /// Builds the writes without executing them.
    pub(in crate::dynamodb) fn written(&self) -> Result<Written> {
        let mut written = Written::default();
        for draft in &self.drafts {
            self.write(draft, &mut written)?;
        }
        Ok(written)
    }

    fn write(&self, draft: &Draft, written: &mut Written) -> Result<()> {
        let mut header = draft.current.clone();
        header.version += 1;
        header.is_closing = draft.gives_up;
        let was_open = draft.stored.as_ref().is_none_or(Header::is_open);
        let ended = was_open && !header.is_open();
        let pending = moves(draft, &header, written)?;
        // A reopened member must also be deleted from the three other partitions.
        let parts: usize = pending.iter().map(|(_, again, _)| if *again { 4 } else { 1 }).sum();
        if parts <= PENDING_PARTS_MAX {
            for (name, again, known) in pending {
                let [row] = &known.rows(&header, name)?[..] else { continue };
                written.put(row.clone(), None)?;
                if again {
                    written.parts.extend(delete_other_rows(&header, name));
                }
            }
        } else if draft.stored.is_none() {
            // The new incarnation's partition is unreachable until its header exists.
            for (name, _, known) in pending {
                written.staged_rows.extend(known.rows(&header, name)?);
            }
        } else {
            let at = uuid::Uuid::now_v7().to_string();
            for (name, again, known) in pending {
                written.staged_rows.push(staged_row(&at, &header, name, (again, known)));
            }
            header.staged = Some(at);
        }
        let stored = draft.stored.as_ref();
        if stored.is_some_and(|stored| header.plain.expires_at > stored.plain.expires_at) {
            written.to_extend.push(header.clone());
        }
        match stored {
            None => written.put(header.row()?, Some(self.store.free()))?,
            Some(stored) if draft.is_changed => {
                written.put(header.row()?, Some(stored.if_unchanged()))?
            }
            // Sealing ends the barrier if a member has failed, so the two writes must conflict.
            Some(stored) if draft.fails_before_the_seal() => {
                let next = (":next", number(header.version));
                let next = Action::Update(Expression::with(sql::BUMP_VERSION, vec![next]));
                written.add(header_key(&header.plain.id), next, Some(stored.if_unchanged()));
            }
            Some(_) => {}
        }
        if let (Some(stored), true) = (stored, header.is_open()) {
            self.add_open_condition(draft, stored, written);
        }
        if ended && (header.is_to_be_sent() || header.is_closing) {
            written.put(to_send_row(&header), None)?;
        }
        if let Some(deadline) = &draft.deadline {
            written.put(deadline.clone(), None)?;
        }
        if header.is_to_be_sent() || header.is_closing || header.staged.is_some() {
            written.finish.push(header.plain.id);
        }
        Ok(())
    }

    /// Adds the condition under which the barrier may stay open.
    fn add_open_condition(&self, draft: &Draft, stored: &Header, written: &mut Written) {
        let Some(others) = draft.others.as_ref().filter(|_| draft.made_pending() == 0) else {
            return;
        };
        if let Some(name) = fastrand::choice(others) {
            let there = Some(Expression::plain(sql::IS_THERE));
            written.add(Kind::Pending.key(stored, name), Action::Check, there);
        } else if !draft.is_changed && !draft.fails_before_the_seal() {
            // Nothing is pending, so the barrier must still be unsealed.
            written.add(header_key(&stored.plain.id), Action::Check, Some(stored.if_unchanged()));
        }
    }
}

/// Writes resolved members. Returns those that become pending, and whether each existed before.
fn moves<'a>(
    draft: &'a Draft,
    header: &Header,
    written: &mut Written,
) -> Result<Vec<(&'a MemberName, bool, &'a MemberRecord)>> {
    let mut pending = Vec::new();
    for (name, [was, current]) in &draft.members {
        let Some(known) = current.as_ref().filter(|_| was != current) else { continue };
        if known.is_pending() {
            pending.push((name, was.is_some(), known));
            continue;
        }
        match was.as_ref().map(|was| &was.state) {
            None => {}
            Some(MemberState::Pending(since)) => {
                let is_so = Some(is_pending(*since));
                written.add(Kind::Pending.key(header, name), Action::Delete, is_so);
            }
            Some(MemberState::Missing) => {
                written.add(Kind::Missing.key(header, name), Action::Delete, None);
            }
            // It failed, was reopened, and has now succeeded.
            Some(MemberState::Resolved(_)) if !known.has_failed() => {
                written.add(Kind::Failed.key(header, name), Action::Delete, None);
            }
            Some(MemberState::Resolved(_)) => {}
        }
        for row in known.rows(header, name)? {
            written.put(row, None)?;
        }
    }
    Ok(pending)
}
