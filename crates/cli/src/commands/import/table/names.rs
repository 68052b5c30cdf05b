//! The vocabulary of outbox tables: what columns and status values are usually called.

/// Names that consist of one word, with any of the affixes. Case and punctuation are ignored.
#[derive(Clone, Copy)]
pub(super) struct Names {
    before: &'static str,
    /// The best evidence first.
    words: &'static str,
    after: &'static str,
}

const fn names(before: &'static str, words: &'static str, after: &'static str) -> Names {
    Names { before, words, after }
}

const OWNER: &str = "message msg event outbox";
const TIME: &str = "at on time date timestamp ts dt utc ms millis epoch unix seconds for until";
const DONE: &str = "published sent dispatched relayed processed emitted forwarded produced \
                    completed completion handled done finished succeeded success successful \
                    complete delivered acked acknowledged consumed";
const DEAD: &str = "quarantined dead deadletter deadlettered dlq poison poisoned parked abandoned \
                    blocked exhausted failed failure error errored";

pub(super) const ID: Names = names(OWNER, "id uuid guid ulid", "");
pub(super) const COUNTER: Names =
    names("global event", "seq sequence position offset serial no", "number no num id");
/// Counts the messages of one key.
pub(super) const VERSION: Names =
    names("aggregate entity stream event", "version revision sequence seq", "number no");
pub(super) const BODY: Names = names(
    "message msg event outbox serialized raw json proto",
    "payload body content data event message msg json value envelope",
    "json data bytes text blob",
);
pub(super) const CALL: Names =
    names("serialized job", "invocation call method methodname closure arguments args", "");
pub(super) const TOPIC: Names = names(
    "message msg event target kafka",
    "topic destination subject routingkey channel queue exchange stream aggregatetype",
    "name address uri url",
);
pub(super) const EVENT_TYPE: Names = names(
    "",
    "eventtype messagetype eventname messagename msgtype type name event kind payloadtype",
    "name",
);
pub(super) const KEY: Names = names(
    "message msg event kafka record outbox",
    "partitionkey partitioningkey orderingkey key causalitykey shardkey shardingkey groupkey \
     sequencekey partitionid groupid messagegroup aggregateid aggregatekey aggregaterootid \
     aggregateuuid aggregateidentifier entityid entitykey entityuuid streamid streamkey",
    "",
);
/// Keys that differ in every message, or have another purpose.
pub(super) const OTHER_KEY: Names = names(
    "",
    "idempotency idempotence idempotent dedup dedupe deduplication unique api encryption lock \
     primary routing",
    "key id",
);
pub(super) const HEADERS: Names = names(OWNER, "headers header metadata meta attributes", "json");
pub(super) const HEADER: Names =
    names("", "contenttype traceparent tracestate traceid correlationid causationid tenantid", "");
pub(super) const SOURCE: Names = names(OWNER, "source", "");

pub(super) const STATUS: Names = names(
    "message msg event outbox publish delivery processing send",
    "status state",
    "name code id",
);
pub(super) const DONE_FLAG: Names = names("is was has been", DONE, "flag");
pub(super) const WAITING_FLAG: Names =
    names("is", "pending unsent unpublished unprocessed", "flag");
pub(super) const DONE_AT: Names = names("date time", DONE, TIME);
/// Job queues set these when a worker takes a row, and delete the row later.
pub(super) const MAYBE_LEASE: Names = names("", "delivered consumed", TIME);
pub(super) const DEAD_MARK: Names = names("is has", DEAD, "flag at on time date utc");
pub(super) const DEAD_REASON: Names = names("", "quarantine deadletter dead poison", "reason");
pub(super) const FAILED_AT: Names =
    names("last", "failed failure error errored attempt attempted", TIME);
pub(super) const ATTEMPTS: Names = names(
    "num number of total publish delivery send processing completion finished failed",
    "attempts attempt timesattempted retries retry timesretried tries timestried errors failures \
     errorcount failurecount failcount",
    "count counter",
);
pub(super) const ERROR: Names =
    names("last", "error failure exception fail", "message msg text log reason details");

pub(super) const CREATED: Names = names(
    "date time event",
    "created creation create inserted added occurred enqueued recorded stored publication \
     timestamp time sent",
    TIME,
);
pub(super) const DUE: Names = names(
    "date",
    "available scheduled schedule due visible notbefore delayed delay deferred eta nextattempt \
     nextretry nexttry nextrun retry run execute execution deliver send publish process dispatch \
     enqueue",
    "at on time date timestamp ts utc ms millis epoch for until after from",
);
pub(super) const EXPIRY: Names =
    names("", "expires expire expiry expiration deliverby validuntil ttl", TIME);
/// Times that can be in the future without delaying a message.
pub(super) const NOT_DUE: Names = names(
    "last",
    "updated modified locked lock lease leased claimed reserved processing lockexpires leaseexpires",
    TIME,
);
pub(super) const RECIPIENT: Names =
    names("", "listener handler subscriber subscription consumer", "id name group");
pub(super) const QUEUE: Names = names("", "queue transport", "name");

pub(super) const PENDING_WORD: Names = names(
    "",
    "pending new created ready scheduled queued enqueued waiting unsent unpublished unprocessed \
     notpublished notsent notprocessed todo open init initial",
    "",
);
pub(super) const RETRY_WORD: Names = names(
    "failed awaiting pending waiting will to for",
    "retry retrying retryable retriable requeued",
    "pending scheduled wait",
);
pub(super) const DONE_WORD: Names = names("", DONE, "");
pub(super) const DEAD_WORD: Names = names("permanently publish published send", DEAD, "");
/// The words of [`DEAD_WORD`] that some applications use for rows that they retry.
pub(super) const FAILED_WORD: Names =
    names("publish published send", "failed failure error errored", "");
/// Rows that were withdrawn.
pub(super) const CANCELLED_WORD: Names =
    names("", "cancelled canceled discarded skipped ignored expired archived deleted", "");

/// Keeps only the letters and digits, since PostgreSQL folds `createdAt` to `createdat`.
pub(super) fn squashed(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn is_made_of(text: &str, affixes: &str) -> bool {
    let mut rests = affixes.split_whitespace().filter_map(|affix| text.strip_prefix(affix));
    text.is_empty() || rests.any(|rest| is_made_of(rest, affixes))
}

impl Names {
    /// Returns the position of the word that the name is built on, and that word.
    pub(super) fn find(self, name: &str) -> Option<(usize, &'static str)> {
        let name = squashed(name);
        self.words.split_whitespace().enumerate().find(|(_, word)| {
            name.match_indices(word).any(|(at, _)| {
                is_made_of(&name[..at], self.before)
                    && is_made_of(&name[at + word.len()..], self.after)
            })
        })
    }

    pub(super) fn has(self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Returns the items that have such a name, best first.
    pub(super) fn ranked<T>(
        self,
        items: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
    ) -> Vec<T> {
        let mut found: Vec<T> = items.into_iter().filter(|item| self.has(name(item))).collect();
        found.sort_by_key(|item| self.find(name(item)));
        found
    }
}

/// Whether the name ends as the names of times do.
pub(super) fn suggests_time(name: &str) -> bool {
    let is_camel = name.contains(char::is_lowercase);
    let start = name.rfind(|c: char| c == '_' || (is_camel && c.is_uppercase())).unwrap_or(0);
    let (last, whole) = (squashed(&name[start..]), squashed(name));
    let mut words = TIME.split(' ').chain(["after", "before"]);
    // A folded name has no word boundaries.
    words.any(|word| word == last)
        || ["edat", "edon", "time", "timestamp", "utc"].iter().any(|end| whole.ends_with(end))
}

/// Whether the name is that of a time to wait, such as `delay_ms`, but not `delayed_until`.
pub(super) fn suggests_delay(name: &str) -> bool {
    let name = squashed(name);
    ["delay", "defer", "backoff", "wait", "postpone", "snooze"].iter().any(|w| name.contains(w))
        && !["until", "at", "count", "reason"].iter().any(|end| name.ends_with(end))
}
