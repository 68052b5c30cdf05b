//! A barrier's header: the shared fields and the DynamoDB-specific ones.

use std::collections::BTreeMap;

use sendoff_core::barrier::plain::{self, BarrierCounts, GroupCounts};
use sendoff_core::barrier::{
    BarrierId, BarrierState, Json, LAST_ACK_BEFORE, OnDeadline, Parent, Policy, Probe, Reason,
};
use sendoff_core::message::Headers;
use sendoff_core::step::BarrierSnapshot;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};

use super::READING;
use crate::dynamodb::rows::{Key, Row, flag, micros, number, text};
use crate::dynamodb::sql::{self, ENDS};
use crate::dynamodb::table::Expression;

/// A barrier's header.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::dynamodb) struct Header {
    /// The shared fields. The state is never `Closing`, and `Expired` is computed.
    pub(in crate::dynamodb) plain: plain::Header,
    pub(in crate::dynamodb) state_value: Option<Json>,
    pub(super) continuation_headers: Headers,
    /// The number of members.
    pub(in crate::dynamodb) total: u64,
    /// Incremented by each change of the header, for optimistic concurrency control.
    pub(in crate::dynamodb) version: i64,
    /// Counts per group, if the policy needs them. Each acknowledgement then changes the header.
    pub(in crate::dynamodb) group_counts: Option<BarrierCounts>,
    /// Whether any members were marked missing.
    pub(in crate::dynamodb) has_missing: bool,
    /// The staging partition of members that the last change made pending, until they are moved.
    pub(in crate::dynamodb) staged: Option<String>,
    /// Whether pending members are still being marked missing.
    pub(in crate::dynamodb) is_closing: bool,
    pub(in crate::dynamodb) sent_at: Option<Timestamp>,
    pub(in crate::dynamodb) claimed_until: Option<Timestamp>,
}

/// Fields that usually have their defaults, stored together as JSON.
#[derive(Serialize, Deserialize)]
struct Rules {
    policy: Policy,
    on_deadline: OnDeadline,
    parent: Option<Parent>,
    probe: Option<Probe>,
    /// For each group: pending, ok, failed, missing.
    tallies: Option<BTreeMap<String, [u64; 4]>>,
}

impl Header {
    /// Creates the header of a new barrier.
    pub(super) fn new(plain: plain::Header, state_value: Option<Json>) -> Self {
        let counts = !plain.policy.is_all();
        Self {
            plain,
            state_value,
            continuation_headers: Headers::new(),
            total: 0,
            version: 0,
            group_counts: counts.then(BarrierCounts::default),
            has_missing: false,
            staged: None,
            is_closing: false,
            sent_at: None,
            claimed_until: None,
        }
    }

    pub(super) fn read(id: &BarrierId, row: &Row) -> Result<Self> {
        let corrupt = |detail: String| {
            Error::new(ErrorKind::Corrupt, READING).subject(id.to_string()).detail(detail)
        };
        let state = BarrierState::from_word(row.text("state_is")?)
            .ok_or_else(|| corrupt("unknown barrier state".to_owned()))?;
        let rules: Rules = serde_json::from_str(row.text("rules_json")?)
            .map_err(|error| corrupt(format!("its rules cannot be read: {error}")))?;
        let headers_json = row.maybe_text("headers_json").unwrap_or("{}");
        let last_ack_at = row.maybe_time("last_ack_us");
        let group_counts = rules.tallies.map(|groups| {
            let groups = groups.into_iter().map(|(name, [pending, ok, failed, missing])| {
                (name, GroupCounts { pending, ok, failed, missing })
            });
            BarrierCounts { groups: groups.collect(), last_ack_at }
        });
        Ok(Self {
            plain: plain::Header {
                no: 0,
                id: id.clone(),
                incarnation: row.text("incarnation")?.to_owned(),
                epoch: u32::try_from(row.number("epoch_no")?).unwrap_or(u32::MAX),
                state,
                reason: row.maybe_text("reason_is").and_then(Reason::from_word),
                sealed: row.flag("is_sealed"),
                digest: row.text("members_digest")?.to_owned(),
                continue_with: row.maybe_text("continue_topic").map(str::to_owned),
                policy: rules.policy,
                deadline_at: row.maybe_time("deadline_us"),
                on_deadline: rules.on_deadline,
                parent: rules.parent,
                probe: rules.probe,
                created_at: row.time("created_us")?,
                completed_at: row.maybe_time("ended_us"),
                expires_at: row.time(ENDS)?,
                continuation_id: None,
            },
            state_value: row.maybe_text("state_value").map(Json::parse).transpose()?,
            continuation_headers: Headers::from_json(headers_json.as_bytes())?,
            total: row.count("total_count"),
            version: row.number("version_no")?,
            group_counts,
            has_missing: row.flag("has_missing"),
            staged: row.maybe_text("staged_at").map(str::to_owned),
            is_closing: row.flag("is_closing"),
            sent_at: row.maybe_time("sent_us"),
            claimed_until: row.maybe_time("claim_until_us"),
        })
    }

    pub(super) fn row(&self) -> Result<Row> {
        let plain = &self.plain;
        let count = |group: &GroupCounts| [group.pending, group.ok, group.failed, group.missing];
        let rules = Rules {
            policy: plain.policy.clone(),
            on_deadline: plain.on_deadline,
            parent: plain.parent.clone(),
            probe: plain.probe.clone(),
            tallies: self.group_counts.as_ref().map(|group_counts| {
                group_counts
                    .groups
                    .iter()
                    .map(|(name, group)| (name.clone(), count(group)))
                    .collect()
            }),
        };
        let rules = serde_json::to_string(&rules)
            .map_err(|error| Error::new(ErrorKind::Unexpected, READING).caused_by(error))?;
        let last_ack_at =
            self.group_counts.as_ref().and_then(|group_counts| group_counts.last_ack_at);
        let headers = Some(&self.continuation_headers).filter(|headers| !headers.is_empty());
        Ok(Row::at(&header_key(&plain.id))
            .with("incarnation", text(&plain.incarnation))
            .with("version_no", number(self.version))
            .with("epoch_no", number(i64::from(plain.epoch)))
            .with("state_is", text(plain.state.as_str()))
            .with_maybe("reason_is", plain.reason.map(|reason| text(reason.as_str())))
            .with("is_sealed", flag(plain.sealed))
            .with("members_digest", text(&plain.digest))
            .with_maybe("continue_topic", plain.continue_with.as_ref().map(text))
            .with_maybe("state_value", self.state_value.as_ref().map(|json| text(json.as_str())))
            .with_maybe("headers_json", headers.map(|headers| text(headers.to_json())))
            .with("rules_json", text(rules))
            .with("total_count", number(i64::try_from(self.total).unwrap_or(i64::MAX)))
            .with("has_missing", flag(self.has_missing))
            .with("is_closing", flag(self.is_closing))
            .with_maybe("staged_at", self.staged.as_ref().map(text))
            .with("created_us", micros(plain.created_at))
            .with_maybe("deadline_us", plain.deadline_at.map(micros))
            .with_maybe("last_ack_us", last_ack_at.map(micros))
            .with_maybe("ended_us", plain.completed_at.map(micros))
            .with_maybe("sent_us", self.sent_at.map(micros))
            .with(ENDS, micros(plain.expires_at))
            .with_ttl(plain.expires_at))
    }

    pub(in crate::dynamodb) fn is_expired(&self, now: Timestamp) -> bool {
        now >= self.plain.expires_at
    }

    /// Returns whether acknowledgements are refused because the pending rows may soon expire.
    pub(super) fn is_near_expiry(&self, now: Timestamp) -> bool {
        now >= self.plain.expires_at.checked_sub(LAST_ACK_BEFORE).unwrap_or(Timestamp::MIN)
    }

    pub(super) fn is_open(&self) -> bool {
        self.plain.state == BarrierState::Open
    }

    /// Returns whether the continuation or the task for the parent is still unsent.
    pub(super) fn is_to_be_sent(&self) -> bool {
        let continues = self.plain.continue_with.is_some() && self.plain.state.is_complete();
        !self.is_open() && self.sent_at.is_none() && (continues || self.plain.parent.is_some())
    }

    pub(super) fn visible_state(&self, now: Timestamp) -> BarrierState {
        if self.is_expired(now) { BarrierState::Expired } else { self.plain.state }
    }

    pub(in crate::dynamodb) fn snapshot(&self, now: Timestamp) -> BarrierSnapshot {
        BarrierSnapshot {
            incarnation: self.plain.incarnation.clone(),
            state: self.visible_state(now),
            epoch: self.plain.epoch,
            sealed: self.plain.sealed,
        }
    }

    /// Returns the condition that the header is unchanged.
    pub(super) fn if_unchanged(&self) -> Expression {
        let incarnation = (":incarnation", text(&self.plain.incarnation));
        Expression::with(
            sql::HEADER_UNCHANGED,
            vec![incarnation, (":version", number(self.version))],
        )
    }

    /// Returns the condition that the fields a handler can read are unchanged.
    pub(in crate::dynamodb) fn if_snapshot_unchanged(&self) -> Expression {
        let plain = &self.plain;
        Expression::with(
            sql::SNAPSHOT_UNCHANGED,
            vec![
                (":incarnation", text(&plain.incarnation)),
                (":state", text(plain.state.as_str())),
                (":epoch", number(i64::from(plain.epoch))),
                (":sealed", flag(plain.sealed)),
            ],
        )
    }
}

pub(in crate::dynamodb) fn header_key(id: &BarrierId) -> Key {
    Key::new(format!("b/{}", id.tenant()), id.id().as_bytes())
}
