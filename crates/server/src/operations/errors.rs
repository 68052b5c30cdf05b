//! Groups a subscriber's failed deliveries by the kind of their last error.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::store::delivery::{DeliveryFilter, DeliveryState, DeliveryStore};
use sendoff_core::time::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

/// How many deliveries of each state are grouped.
pub const GROUPED_MAX: u32 = 100;

/// The deliveries whose errors differ only in numbers, ids and addresses.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct ErrorKind {
    /// The latest such error.
    pub error: String,
    /// Its message.
    pub id: String,
    /// The task that this message runs, if its sender named one.
    pub task: Option<String>,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// Text that all of them contain, for the filter `error`.
    pub contains: String,
    pub retrying: u64,
    pub quarantined: u64,
}

/// The most frequent kind comes first.
pub(super) async fn read(store: &dyn DeliveryStore, subscriber: &str) -> Result<Vec<ErrorKind>> {
    let (mut kinds, mut filter) = (BTreeMap::new(), DeliveryFilter::first(GROUPED_MAX));
    filter.subscriber = Some(subscriber.to_owned());
    for state in [DeliveryState::Retrying, DeliveryState::Quarantined] {
        filter.state = Some(state);
        let rows = store.list(&filter).await?;
        let mut tasks = store.task_names(&Vec::from_iter(rows.iter().map(|row| row.seq))).await?;

        for row in rows {
            let Some(last) = row.failures.into_iter().next() else { continue };
            let kind: &mut ErrorKind = kinds.entry(constant_parts(&last.error)).or_default();
            *(if state == DeliveryState::Retrying {
                &mut kind.retrying
            } else {
                &mut kind.quarantined
            }) += 1;
            if last.at >= kind.at {
                (kind.at, kind.error, kind.id) = (last.at, last.error, row.names.id);
                kind.task = tasks.remove(&row.seq);
            }
        }
    }
    let mut kinds = Vec::from_iter(kinds.into_iter().map(|(parts, kind)| {
        let longest = parts.iter().map(|part| part.trim()).max_by_key(|part| part.len());
        ErrorKind { contains: longest.unwrap_or_default().to_owned(), ..kind }
    }));
    kinds.sort_by_key(|kind| Reverse(kind.retrying + kind.quarantined));
    Ok(kinds)
}

/// Splits an error at the words that vary from one message to the next.
fn constant_parts(error: &str) -> Vec<String> {
    const BEFORE_CODE: [&str; 6] = ["status", "code", "http", "answered", "returned", "error"];
    let (mut parts, mut part, mut expects_code) = (Vec::new(), String::new(), true);
    for word in error.split_inclusive(' ') {
        let bare = word.trim_matches(|c: char| !c.is_alphanumeric());
        let is_code = expects_code && bare.len() == 3
            || bare.ends_with("Error")
            || bare.ends_with("Exception");
        if !is_code && bare.contains(|c: char| c.is_ascii_digit() || c == '@') {
            parts.push(std::mem::take(&mut part));
        } else {
            part.push_str(word);
        }
        let lower = bare.to_ascii_lowercase();
        expects_code = BEFORE_CODE.iter().any(|end| lower.ends_with(end));
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::constant_parts;

    #[test]
    fn ids_do_not_make_a_kind_but_status_codes_do() {
        for (one, other, is_same) in [
            ("Error: order 503 not found", "Error: order 17 not found", true),
            ("no mailbox <a@example.com> here", "no mailbox <é@example.org> here", true),
            ("timed out after 1.5s", "timed out after 30s", true),
            ("the mailer answered 503", "the mailer answered 401", false),
            ("HTTPError: 503 for /a/1", "HTTPError: 404 for /a/1", false),
            ("KeyError: 'amount'", "KeyError: 'currency'", false),
            ("S3Error: denied", "EC2Error: denied", false),
        ] {
            assert_eq!(constant_parts(one) == constant_parts(other), is_same, "{one}");
            assert!(constant_parts(one).iter().all(|part| one.contains(part)), "{one}");
        }
    }
}
