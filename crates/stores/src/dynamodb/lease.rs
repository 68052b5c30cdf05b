//! Leases the queue's lanes to relays. Each change is one conditional write.

use sendoff_core::Result;
use sendoff_core::lane::Lane;
use sendoff_core::store::{
    Activity, Ask, LaneLease, LeaseGrant, LeaseRequest, LiveRelay, RelayHeartbeat,
};
use sendoff_core::time::Timestamp;

use super::rows::{Key, Row, micros, number, text};
use super::sql;
use super::store::{DynamoDbStore, LANES, later, latest};
use super::table::{Action, Expression, Range, TransactItem};

const OPERATION: &str = "leasing lanes of the queue";
const LANES_AT: &str = "lane";
const RELAYS_AT: &str = "relay";
pub(super) const LEASED_AT: &str = "leased_us";
/// The most relay rows read.
const RELAYS_MAX: usize = 1_000;

/// A lane's current state.
pub(super) struct Held {
    pub(super) lane: Lane,
    owner: Option<String>,
    pub(super) epoch: i64,
    until: Option<Timestamp>,
    /// When the lease was last written.
    leased_at: Option<Timestamp>,
    published: u64,
    /// The owner's backlog counts; empty if it stored none.
    pub(super) summary: Row,
}

impl Held {
    /// The owner, unless its lease has expired.
    pub(super) fn live_owner(&self, now: Timestamp) -> Option<String> {
        self.owner.clone().filter(|_| !self.is_free(now))
    }

    pub(super) fn is_leased_to(&self, relay: &str, lane: Lane, epoch: i64) -> bool {
        (self.owner.as_deref(), self.lane, self.epoch) == (Some(relay), lane, epoch)
    }

    fn is_free(&self, now: Timestamp) -> bool {
        self.owner.is_none() || !is_current(self.leased_at, self.until, now)
    }
}

pub(super) fn lane_key(lane: Lane) -> Key {
    Key::new(LANES_AT, lane.0.to_be_bytes())
}

/// Returns the condition that a relay owns a lane at an epoch. An expired lease still satisfies it
/// until another relay takes the lane.
pub(super) fn is_mine(me: &str, epoch: i64) -> Expression {
    Expression::with(sql::LANE_IS_MINE, vec![(":me", text(me)), (":epoch", number(epoch))])
}

/// Returns the transaction action that fails if the relay has lost the lane.
pub(super) fn fence(me: &str, lane: Lane, epoch: i64) -> TransactItem {
    TransactItem { key: lane_key(lane), action: Action::Check, condition: Some(is_mine(me, epoch)) }
}

impl DynamoDbStore {
    pub(super) async fn lease_lanes(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let (me, now) = (request.relay.as_str(), self.now());
        let until = later(now, request.ttl);
        let own = Key::new(RELAYS_AT, me.as_bytes());
        if request.ask == Ask::Leave {
            self.table.delete(OPERATION, &own).await?;
        } else {
            let row = Row::at(&own)
                .with("lane_until_us", micros(until))
                .with(LEASED_AT, micros(now))
                .with_maybe("target", request.target.clone().map(text))
                .with_ttl(until);
            self.table.put(OPERATION, row).await?;
        }
        let give = Expression::plain(sql::LANE_GIVE);
        for lease in &request.release {
            let mine = is_mine(me, lease.epoch);
            self.table.update(OPERATION, &lane_key(lease.lane), &give, Some(&mine)).await?;
        }
        let mut lanes = self.lanes().await?;
        for held in &mut lanes {
            let is_mine_now = held.owner.as_deref() == Some(me);
            let is_wanted = request.ask != Ask::Leave
                || request.keep.iter().any(|l| l.lane == held.lane && l.epoch == held.epoch);
            if is_mine_now && is_wanted && self.renew(me, held, until).await? {
                (held.leased_at, held.until) = (Some(now), Some(until));
            }
        }
        let mut relays = self.live_relays(now).await?;
        let share = usize::from(LANES).div_ceil(relays.max(1));
        match request.ask {
            Ask::Share => self.take(me, &mut lanes, share, until).await?,
            Ask::All => {
                let others =
                    lanes.iter().any(|h| !h.is_free(now) && h.owner.as_deref() != Some(me));
                if others {
                    relays = relays.saturating_sub(1);
                    self.table.delete(OPERATION, &own).await?;
                } else {
                    self.take(me, &mut lanes, usize::from(LANES), until).await?;
                    self.all_or_none(me, &mut lanes).await?;
                }
            }
            Ask::Nothing | Ask::Leave => {}
        }
        for held in &lanes {
            let mut owner = self.cache(held.lane).owner();
            if held.owner.as_deref() == Some(me) {
                *owner = Some((me.to_owned(), held.epoch));
            } else {
                owner.take_if(|(relay, _)| relay == me);
            }
        }
        let mine = lanes.iter().filter(|held| {
            held.owner.as_deref() == Some(me) && held.until.is_some_and(|until| until > now)
        });
        Ok(LeaseGrant {
            // Partitions are short, so fetches start at the front and need no low watermark.
            lanes: mine
                .map(|held| LaneLease { lane: held.lane, epoch: held.epoch, floor: 0 })
                .collect(),
            share,
            lanes_total: LANES,
            relays,
        })
    }

    async fn renew(&self, me: &str, held: &Held, until: Timestamp) -> Result<bool> {
        let renew = Expression::with(
            sql::LANE_RENEW,
            vec![
                (":until", micros(until)),
                (":now", micros(self.now())),
                (":summary", self.summary(held)),
            ],
        );
        let mine = is_mine(me, held.epoch);
        self.table.update(OPERATION, &lane_key(held.lane), &renew, Some(&mine)).await
    }

    async fn take(
        &self,
        me: &str,
        lanes: &mut [Held],
        share: usize,
        until: Timestamp,
    ) -> Result<()> {
        let now = self.now();
        let is_mine = |held: &&Held| held.owner.as_deref() == Some(me) && !held.is_free(now);
        let mut have = lanes.iter().filter(is_mine).count();
        for held in lanes.iter_mut().filter(|held| held.is_free(now)) {
            if have >= share {
                return Ok(());
            }
            let next = held.epoch + 1;
            let take = Expression::with(
                sql::LANE_TAKE,
                vec![
                    (":me", text(me)),
                    (":until", micros(until)),
                    (":now", micros(now)),
                    (":next", number(next)),
                ],
            );
            let may = Expression::with(
                sql::LANE_MAY_TAKE,
                vec![
                    (":now", micros(now)),
                    (":latest", micros(latest(now))),
                    (":epoch", number(held.epoch)),
                ],
            );
            if self.table.update(OPERATION, &lane_key(held.lane), &take, Some(&may)).await? {
                (held.owner, held.epoch) = (Some(me.to_owned()), next);
                (held.leased_at, held.until) = (Some(now), Some(until));
                have += 1;
            }
        }
        Ok(())
    }

    /// Releases all lanes if another relay won any of them.
    async fn all_or_none(&self, me: &str, lanes: &mut [Held]) -> Result<()> {
        if lanes.iter().all(|held| held.owner.as_deref() == Some(me)) {
            return Ok(());
        }
        let give = Expression::plain(sql::LANE_GIVE);
        for held in lanes.iter_mut().filter(|held| held.owner.as_deref() == Some(me)) {
            let mine = is_mine(me, held.epoch);
            self.table.update(OPERATION, &lane_key(held.lane), &give, Some(&mine)).await?;
            held.owner = None;
        }
        Ok(())
    }

    /// Returns every lane, in order.
    pub(super) async fn lanes(&self) -> Result<Vec<Held>> {
        let rows =
            self.table.query(OPERATION, LANES_AT, Range::default(), usize::from(LANES)).await?;
        let mut lanes: Vec<Held> = (0..LANES)
            .map(|lane| Held {
                lane: Lane(lane),
                owner: None,
                epoch: 0,
                until: None,
                leased_at: None,
                published: 0,
                summary: Row::default(),
            })
            .collect();
        for row in &rows {
            let key = row.key()?;
            if let Some(held) = lanes.iter_mut().find(|held| lane_key(held.lane) == key) {
                held.owner = row.maybe_text("lane_owner").map(str::to_owned);
                held.epoch = row.maybe_number("lane_epoch").unwrap_or(0);
                held.until = row.maybe_time("lane_until_us");
                held.leased_at = row.maybe_time(LEASED_AT);
                held.published = row.count("published_count");
                let summary = row.0.get("lane_summary").and_then(|value| value.as_m().ok());
                held.summary = Row(summary.cloned().unwrap_or_default());
            }
        }
        Ok(lanes)
    }

    async fn live_relays(&self, now: Timestamp) -> Result<usize> {
        let rows = self.table.query(OPERATION, RELAYS_AT, Range::default(), RELAYS_MAX).await?;
        Ok(rows.iter().filter(|row| is_live(row, now)).count())
    }

    pub(super) async fn read_heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        let now = self.now();
        let rows = self.table.query(OPERATION, RELAYS_AT, Range::default(), RELAYS_MAX).await?;

        let mut heartbeats = Vec::new();
        for row in rows.iter().filter(|row| is_live(row, now)) {
            heartbeats.push(RelayHeartbeat {
                relay: String::from_utf8_lossy(&row.key()?.sort).into_owned(),
                target: row.maybe_text("target").map(str::to_owned),
                until: row.time("lane_until_us")?,
            });
        }
        Ok(heartbeats)
    }

    pub(super) async fn read_activity(&self) -> Result<Activity> {
        let (lanes, now) = (self.lanes().await?, self.now());
        let rows = self.table.query(OPERATION, RELAYS_AT, Range::default(), RELAYS_MAX).await?;
        let mut relays = Vec::new();
        for row in rows.iter().filter(|row| is_live(row, now)) {
            let id = String::from_utf8_lossy(&row.key()?.sort).into_owned();
            let leased = lanes.iter().filter(|lane| lane.live_owner(now).as_ref() == Some(&id));
            relays.push(LiveRelay::new(id.clone(), leased.count() as u64));
        }
        Ok(Activity::new(lanes.iter().map(|lane| lane.published).sum(), relays))
    }

    /// Returns the numbers of leased lanes, live relays and published messages.
    pub(super) async fn activity_counts(&self) -> Result<(u64, u64, u64)> {
        let now = self.now();
        let lanes = self.lanes().await?;
        let leased = lanes.iter().filter(|held| !held.is_free(now)).count() as u64;
        let relays = self.live_relays(now).await? as u64;
        Ok((leased, relays, lanes.iter().map(|held| held.published).sum()))
    }
}

fn is_live(row: &Row, now: Timestamp) -> bool {
    is_current(row.maybe_time(LEASED_AT), row.maybe_time("lane_until_us"), now)
}

fn is_current(leased_at: Option<Timestamp>, until: Option<Timestamp>, now: Timestamp) -> bool {
    until.is_some_and(|until| until > now) && leased_at.is_none_or(|at| at <= latest(now))
}
