//! `sendoff tail`: recent messages and their state changes.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::Error;
use sendoff_core::message::TopicPattern;
use sendoff_core::store::{MessageStatus, Place};
use serde::Serialize;

use crate::arguments::TailArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, grouped, shown};
use crate::stop::Stop;
use crate::store::Store;

/// The poll interval.
const EVERY: Duration = Duration::from_millis(500);
/// How many of the newest messages are watched for changes.
const WINDOW: u32 = 1_000;
/// How much of a body is shown.
const BODY_BYTES: u32 = 256;

#[derive(Debug, Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    standing: &'a MessageStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
}

/// The last known state of a printed message.
struct Watched {
    place: Place,
    topic: String,
    key: Option<String>,
    body_bytes: Option<u64>,
}

/// Prints the newest messages and, with `--follow`, their changes until a signal.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &TailArguments,
    format: Format,
) -> CommandResult {
    let topic = arguments.topic.as_deref().map(str::parse::<TopicPattern>).transpose()?;

    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let mut tail =
        Tail { store: &store, bodies: arguments.bodies, topic, format, watched: BTreeMap::new() };
    tail.begin(arguments.lines, arguments.follow).await?;
    if !arguments.follow {
        return Ok(Exit::Done);
    }
    let stop = Stop::listen()?;
    loop {
        tokio::select! {
            () = stop.asked() => return Ok(Exit::Done),
            () = tokio::time::sleep(EVERY) => {}
        }
        match tail.poll().await {
            Err(Failure::Error { error, .. }) if is_transient(&error) => {
                tracing::warn!(%error, "the store cannot be read; trying again");
            }
            other => other?,
        }
    }
}

fn is_transient(error: &Error) -> bool {
    error.retry() != sendoff_core::error::Retry::Never
}

struct Tail<'a> {
    store: &'a Store,
    bodies: bool,
    topic: Option<TopicPattern>,
    format: Format,
    /// The messages printed so far, by sequence number.
    watched: BTreeMap<i64, Watched>,
}

impl Tail<'_> {
    async fn begin(&mut self, lines: u32, follow: bool) -> Result<(), Failure> {
        let window = if follow || self.topic.is_some() { WINDOW } else { lines };
        let found = self.recent(window).await?;
        let lines = usize::try_from(lines).unwrap_or(usize::MAX);
        let wanted: Vec<&MessageStatus> = found.iter().filter(|one| self.is_wanted(one)).collect();
        let first = wanted.len().saturating_sub(lines);
        self.show(&wanted[first..]).await?;

        if self.topic.is_some() && wanted.len() < lines && found.len() >= WINDOW as usize {
            tracing::warn!(
                "only the newest {WINDOW} messages were searched; `sendoff messages list --topic` searches further"
            );
        }

        for status in &found {
            self.watch(status);
        }
        Ok(())
    }

    /// Prints the messages that are new or have changed since the last poll.
    async fn poll(&mut self) -> Result<(), Failure> {
        let mut found = self.recent(WINDOW).await?;
        for status in &mut found {
            // Once a message is gone, the store knows only its source and id.
            if let Some(seen) = status.seq.and_then(|seq| self.watched.get(&seq))
                && status.topic.is_empty()
            {
                status.topic.clone_from(&seen.topic);
                status.key.clone_from(&seen.key);
                status.body_bytes = seen.body_bytes;
            }
        }
        let is_changed = |one: &MessageStatus| {
            let seen = one.seq.and_then(|seq| self.watched.get(&seq));
            seen.is_none_or(|seen| seen.place != one.place)
        };
        let changed: Vec<&MessageStatus> =
            found.iter().filter(|one| is_changed(one) && self.is_wanted(one)).collect();
        self.show(&changed).await?;
        let window = usize::try_from(WINDOW).unwrap_or(usize::MAX);
        if found.len() == window
            && found.iter().all(|one| one.seq.is_some_and(|seq| !self.watched.contains_key(&seq)))
        {
            tracing::warn!("more was sent than can be shown: some messages were skipped");
        }
        let oldest = found.iter().filter_map(|one| one.seq).min().unwrap_or(0);
        self.watched.retain(|seq, _| *seq >= oldest);
        for status in &found {
            self.watch(status);
        }
        Ok(())
    }

    async fn recent(&self, rows_max: u32) -> Result<Vec<MessageStatus>, Failure> {
        let recent = self.store.tail()?.recent(rows_max).await;
        recent.map_err(|error| self.store.explain(error).into())
    }

    fn is_wanted(&self, status: &MessageStatus) -> bool {
        self.topic.as_ref().is_none_or(|pattern| pattern.matches(&status.topic))
    }

    fn watch(&mut self, status: &MessageStatus) {
        if let Some(seq) = status.seq {
            let seen = Watched {
                place: status.place,
                topic: status.topic.clone(),
                key: status.key.clone(),
                body_bytes: status.body_bytes,
            };
            self.watched.insert(seq, seen);
        }
    }

    async fn show(&self, statuses: &[&MessageStatus]) -> Result<(), Failure> {
        let bodies = self.bodies_of(statuses).await?;
        for status in statuses {
            let body = status.seq.and_then(|seq| bodies.get(&seq)).map(String::as_str);
            self.format.answer(&Line { standing: status, body }, &text(status, body))?;
        }
        Ok(())
    }

    async fn bodies_of(
        &self,
        statuses: &[&MessageStatus],
    ) -> Result<BTreeMap<i64, String>, Failure> {
        let there = statuses.iter().filter(|one| one.place != Place::Gone);
        let seqs: Vec<i64> = there.filter_map(|one| one.seq).collect();
        if !self.bodies || seqs.is_empty() {
            return Ok(BTreeMap::new());
        }
        let bodies = self.store.tail()?.bodies(&seqs, BODY_BYTES).await;
        let bodies = bodies.map_err(|error| self.store.explain(error))?;
        let readable = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
        Ok(bodies.into_iter().map(|(seq, body)| (seq, readable(&body))).collect())
    }
}

fn text(status: &MessageStatus, body: Option<&str>) -> String {
    let place = match status.place {
        Place::Ready => "ready",
        Place::DueLater => "due later",
        Place::Retrying => "retrying",
        Place::Postponed => "postponed",
        Place::Paused => "paused",
        Place::Held => "held",
        Place::Quarantined => "quarantined",
        Place::Gone => "gone",
    };
    let time = status.sent_at.map_or(String::new(), |time| format!("{time:.3}"));
    let topic = if status.topic.is_empty() { "-".to_owned() } else { shown(&status.topic) };
    let size = status.body_bytes.map_or("-".to_owned(), |bytes| format!("{} B", grouped(bytes)));
    let mut line = format!(
        "{time}  {:<11}  {topic}  {}  key={}  {size}",
        place,
        shown(&status.id),
        status.key.as_deref().map_or("-".to_owned(), shown),
    );
    if let Some(error) = status.last_error.as_deref().filter(|_| status.place != Place::Gone) {
        line.push_str(&format!("  ({})", shown(error)));
    }
    if let Some(body) = body {
        line.push_str(&format!("\n    {}", shown(body)));
    }
    line
}
