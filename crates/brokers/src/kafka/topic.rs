//! Topic names, partitions, and the reasons for which a topic cannot be used.

use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::metadata::MetadataTopic;
use sendoff_core::{Error, ErrorKind};

pub(super) fn check_name(name: &str) -> Result<(), &'static str> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if name.len() <= 249 && name.bytes().all(legal) && !matches!(name, "" | "." | "..") {
        return Ok(());
    }
    Err("a Kafka topic name has 1 to 249 ASCII letters, digits, `.`, `_` or `-`, and is not `.` \
         or `..`")
}

pub(super) fn is_missing(code: Code) -> bool {
    matches!(code, Code::UnknownTopic | Code::UnknownTopicOrPartition)
}

/// Why a topic is unusable. `acl` is the operation that the caller needs.
pub(super) fn unusable(topic: &str, code: Code, acl: &str) -> Error {
    let error = |kind| Error::new(kind, "finding the Kafka partitions").subject(topic);
    if is_missing(code) {
        error(ErrorKind::NotFound).detail("it does not exist").advice("create the topic")
    } else if code == Code::TopicAuthorizationFailed {
        error(ErrorKind::Denied).detail("access denied").advice(format!("grant the {acl} ACL"))
    } else {
        error(ErrorKind::Unreachable).detail(code.to_string()).advice("check the brokers' logs")
    }
}

/// A topic's partitions.
#[derive(Debug, Clone)]
pub(super) struct Partitions {
    /// At least 1.
    pub(super) count: i32,
    pub(super) leaderless: Vec<i32>,
}

impl Partitions {
    pub(super) fn of(topic: &MetadataTopic) -> Result<Self, Code> {
        if let Some(error) = topic.error() {
            return Err(error.into());
        }
        let all = topic.partitions();
        let leaderless: Vec<_> = all.iter().filter(|p| p.leader() < 0).map(|p| p.id()).collect();
        if leaderless.len() == all.len() {
            return Err(Code::LeaderNotAvailable);
        }
        Ok(Self { count: i32::try_from(all.len()).unwrap_or(i32::MAX), leaderless })
    }

    /// The Java client's choice. `None` if any of several partitions will do.
    pub(super) fn for_key(&self, key: Option<&[u8]>) -> Option<i32> {
        let hashed = key.map(|key| (murmur2(key).cast_signed() & i32::MAX) % self.count);
        hashed.or((self.count == 1).then_some(0))
    }
}

/// Kafka's `Utils.murmur2`. librdkafka has it too, but a run must know its partition beforehand.
fn murmur2(bytes: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let (words, tail) = bytes.as_chunks::<4>();
    for word in words {
        let k = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (k ^ (k >> 24)).wrapping_mul(M);
    }
    if !tail.is_empty() {
        hash ^= tail.iter().rfold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = hash.wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}
