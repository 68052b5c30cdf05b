//! Decodes barrier commands: outbox rows with which any language uses barriers on MySQL and SQLite.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::barrier::{
    Ack, Answer, BarrierId, Change, Counting, Json, MemberName, OnDeadline, Outcome, Plan, Policy,
    Quota, Refusal, RefusalCode, Wanted,
};
use sendoff_core::message::TopicPattern;
use sendoff_core::store::delivery::{BatchAction, BatchCommand};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A command's topic is this prefix and the operation.
pub(crate) const TOPIC_PREFIX: &str = "$sendoff.barrier.";
pub(crate) const KEY_PREFIX: &str = BatchCommand::KEY_PREFIX;

#[derive(Debug)]
pub(crate) enum Command {
    Create(Box<Plan>),
    Ack(Ack),
    Change(Change),
    Batch(BatchCommand),
}

/// Returns the barrier that a command's key names.
pub(crate) fn barrier_of(key: Option<&str>) -> Answer<BarrierId> {
    let id = key.and_then(|key| key.strip_prefix(KEY_PREFIX));
    let id =
        id.ok_or_else(|| invalid(format!("the key must be `{KEY_PREFIX}` and the barrier's id")))?;
    BarrierId::new(id).map_err(|error| invalid(error.to_string()))
}

impl Command {
    pub(crate) fn parse(id: &BarrierId, topic: &str, body: &[u8]) -> Answer<Self> {
        if let Some(action) = BatchAction::of(topic) {
            let command =
                BatchCommand::parse(action, Some(&format!("{KEY_PREFIX}{}", id.id())), body);
            return command.map(Self::Batch).map_err(|error| invalid(error.to_string()));
        }
        match topic.strip_prefix(TOPIC_PREFIX).unwrap_or_default() {
            "create" => Ok(Self::Create(Box::new(decode::<CreateBody>(body)?.plan(id)?))),
            "ack" => AckBody::decode(body).map(Self::Ack),
            "grow" => Change::grow("", decode::<GrowBody>(body)?.members).map(Self::Change),
            "seal" => decode(body).map(|EmptyBody {}| Self::Change(Change::Seal)),
            "cancel" => decode(body).map(|EmptyBody {}| Self::Change(Change::Cancel)),
            _ => Err(invalid("the topic must end in create, ack, grow, seal or cancel")),
        }
    }

    pub(crate) fn is_ack(&self) -> bool {
        matches!(self, Self::Ack(_))
    }
}

fn invalid(detail: impl Into<String>) -> Refusal {
    Refusal::new(RefusalCode::Invalid, detail)
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Answer<T> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    // Serde would also read a struct from an array.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("the body must be a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| {
        // Serde quotes a misplaced string, which may be confidential.
        let mut text = error.to_string();
        if let (Some(from), Some(to)) = (text.find("string \""), text.rfind("\", expected"))
            && from < to
        {
            text.replace_range(from..=to, "string");
        }
        invalid(format!("the body is malformed: {text}"))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    members: Vec<MemberName>,
    continue_with: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    state: Option<Json>,
    deadline_s: Option<u64>,
    on_deadline: Option<OnDeadline>,
    answered_by: Option<Vec<String>>,
    at_least: Option<u64>,
    counting: Option<Counting>,
    first_failure_ends: Option<Flag>,
    sealed: Option<Flag>,
}

impl CreateBody {
    fn plan(self, id: &BarrierId) -> Answer<Plan> {
        let wanted = self.at_least.map_or(Wanted::All, Wanted::AtLeast);
        let quota = Quota { wanted, counting: self.counting.unwrap_or_default() };
        let mut policy = Policy::groups([("", quota)]);
        if self.first_failure_ends.is_some_and(Flag::is_set) {
            policy = policy.or_first_failure();
        }
        let topics = self.answered_by.iter().flatten().map(|topic| TopicPattern::lenient(topic));
        let topics: sendoff_core::Result<Vec<_>> = topics.collect();
        // Strict, because the sender cannot be told that an existing barrier differs.
        let mut plan = Plan::builder(id.clone())
            .members(self.members)
            .headers(self.headers.into_iter().flatten().collect())
            .policy(policy)
            .on_deadline(self.on_deadline.unwrap_or_default())
            .answered_by(topics.map_err(|error| invalid(error.to_string()))?)
            .strict();
        if let Some(topic) = self.continue_with {
            plan = plan.continue_with(topic);
        }
        if let Some(state) = self.state {
            plan = plan.state(state);
        }
        if let Some(seconds) = self.deadline_s {
            plan = plan.deadline(Duration::from_secs(seconds));
        }
        if !self.sealed.is_none_or(Flag::is_set) {
            plan = plan.unsealed();
        }
        plan.build()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AckBody {
    member: MemberName,
    ok: Option<Flag>,
    error: Option<Json>,
    result: Option<Json>,
    run: Option<String>,
}

impl AckBody {
    fn decode(body: &[u8]) -> Answer<Ack> {
        decode::<Self>(body).and_then(Self::ack).or_else(|refusal| {
            // A failure counts even if its error is in a legacy encoding.
            let lossy =
                decode::<Self>(String::from_utf8_lossy(body).as_bytes()).and_then(Self::ack);
            lossy.ok().filter(|ack| !ack.outcome.is_ok()).ok_or(refusal)
        })
    }

    fn ack(self) -> Answer<Ack> {
        let ok = self.ok.map(Flag::is_set);
        let mut outcome = Outcome::from_fields(ok, self.error.as_ref(), self.result)?;
        if let Some(run) = self.run {
            outcome = outcome.for_run(run);
        }
        Ok(Ack { member: self.member, outcome })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrowBody {
    members: Vec<MemberName>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EmptyBody {}

/// A boolean. The databases' JSON functions write them as 0 and 1.
#[derive(Clone, Copy, Deserialize)]
#[serde(untagged, expecting = "ok, sealed and first_failure_ends must be true, false, 1 or 0")]
enum Flag {
    Bool(bool),
    Number(u8),
}

impl Flag {
    fn is_set(self) -> bool {
        match self {
            Self::Bool(value) => value,
            Self::Number(value) => value != 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BarrierId, Command, RefusalCode, TOPIC_PREFIX, barrier_of};

    #[test]
    fn a_malformed_command_is_refused_without_quoting_its_values() {
        let id = BarrierId::new("b").unwrap();
        for (operation, body, expected) in [
            ("create", "", "missing field `members`"),
            ("create", r#"{"members":"secret"}"#, "expected a sequence"),
            ("create", r#"{"members":[],"deadline_s":86400000}"#, "the deadline is"),
            ("create", r#"{"members":[],"probe":{"sql":"secret"}}"#, "unknown field `probe`"),
            ("create", r#"{"members":[],"headers":"secret"}"#, "expected a map"),
            ("create", r#"{"members":[],"headers":{"a":["secret"]}}"#, "expected a string"),
            ("create", r#"{"members":[],"headers":{"a":"secret\n"}}"#, "a line feed"),
            ("create", r#"{"members":[],"headers":{"sendoff-batch":"secret"}}"#, "is reserved"),
            ("ack", r#"["secret"]"#, "JSON object"),
            ("ack", r#"{"member":1.5}"#, "a string, an integer"),
            ("ack", r#"{"member":"a","ok":"secret"}"#, "true, false"),
            ("seal", r#"{"members":["secret"]}"#, "unknown field `members`"),
            ("reopen", "{}", "the topic must end in"),
        ] {
            let topic = format!("{TOPIC_PREFIX}{operation}");
            let refusal = Command::parse(&id, &topic, body.as_bytes()).unwrap_err();
            assert_eq!(refusal.code(), RefusalCode::Invalid, "{body}");
            let detail = refusal.detail();
            assert!(detail.contains(expected) && !detail.contains("secret"), "{body}: {detail}");
        }
    }

    #[test]
    fn a_failure_is_accepted_whatever_its_error_is() {
        let id = BarrierId::new("b").unwrap();
        for (error, text) in [(&b"\"ung\xfcltig\""[..], "ung\u{fffd}ltig"), (b"[422]", "[422]")] {
            let parse = |fields: &[u8]| {
                let body = [b"{", fields, br#","error":"#, error, b"}"].concat();
                Command::parse(&id, &format!("{TOPIC_PREFIX}ack"), &body)
            };
            for fields in [&br#""member":7,"ok":0"#[..], br#""member":7"#] {
                let Ok(Command::Ack(ack)) = parse(fields) else { panic!("{text}") };
                assert_eq!((ack.outcome.is_ok(), ack.outcome.error()), (false, Some(text)));
            }
        }
    }

    #[test]
    fn the_key_names_the_barrier() {
        assert_eq!(barrier_of(Some("barrier:a:b")).unwrap().id(), "a:b");
        for key in [None, Some("b"), Some("barrier:")] {
            assert!(barrier_of(key).is_err(), "{key:?}");
        }
    }
}
