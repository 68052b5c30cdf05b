//! Parses the replication stream: keepalives, and version 1 of the `pgoutput` protocol.
//!
//! Times are microseconds since 2000 by the server's clock.
//!
//! With version 1, the server handles savepoints, two-phase commit, TOAST and large transactions. We frame
//! the stream ourselves, because `pgwire-replication` 0.5 opens its own socket, bypassing our host lists,
//! TLS modes and `require_auth`.

use bytes::Buf;

#[derive(PartialEq, Eq)]
pub(super) enum Event<'a> {
    /// Every transaction that committed before `lsn` has been sent.
    Keepalive {
        lsn: i64,
    },
    Begin {
        commit_lsn: i64,
        committed_at: i64,
        sent_at: i64,
        xid: u32,
    },
    Commit {
        end_lsn: i64,
    },
    Relation(Relation<'a>),
    Insert {
        relation: u32,
        values: Vec<Option<&'a [u8]>>,
        /// A row filter made it from an update, and unchanged TOAST values appear as null.
        is_partial: bool,
    },
    Message {
        transactional: bool,
        prefix: &'a [u8],
        content: &'a [u8],
    },
    /// An update, delete, truncate, origin or type.
    Other,
}

/// A table as it was when the inserts that follow were written.
#[derive(PartialEq, Eq)]
pub(super) struct Relation<'a> {
    pub(super) id: u32,
    pub(super) schema: &'a str,
    pub(super) name: &'a str,
    /// Names and type oids.
    pub(super) columns: Vec<(&'a str, u32)>,
}

/// Parses the body of a `CopyData` message. Returns `None` if it is malformed.
pub(super) fn parse(mut data: &[u8]) -> Option<Event<'_>> {
    let data = &mut data;
    match data.try_get_u8().ok()? {
        b'k' => return Some(Event::Keepalive { lsn: data.try_get_i64().ok()? }),
        b'w' => data.split_off(..16)?,
        _ => return None,
    };
    let sent_at = data.try_get_i64().ok()?;
    Some(match data.try_get_u8().ok()? {
        b'B' => Event::Begin {
            commit_lsn: data.try_get_i64().ok()?,
            committed_at: data.try_get_i64().ok()?,
            xid: data.try_get_u32().ok()?,
            sent_at,
        },
        b'C' => Event::Commit { end_lsn: data.get(9..)?.try_get_i64().ok()? },
        b'R' => {
            let id = data.try_get_u32().ok()?;
            let (schema, name, _identity) = (text(data)?, text(data)?, data.split_off(..1)?);
            Event::Relation(Relation { id, schema, name, columns: list(data, column)? })
        }
        b'I' => {
            let relation = data.try_get_u32().ok()?;
            *data = data.strip_prefix(b"N")?;
            let mut is_partial = false;
            let values = list(data, |data| {
                is_partial |= data.starts_with(b"u");
                value(data)
            })?;
            Event::Insert { relation, values, is_partial }
        }
        b'M' => {
            let transactional = data.split_off(..9)?[0] & 1 == 1;
            Event::Message { transactional, prefix: string(data)?, content: counted(data)? }
        }
        b'U' | b'D' | b'T' | b'O' | b'Y' => Event::Other,
        _ => return None,
    })
}

fn list<'a, T>(
    data: &mut &'a [u8],
    mut item: impl FnMut(&mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let count = data.try_get_u16().ok()?;
    let mut items = Vec::with_capacity(data.len().min(count.into()));
    for _ in 0..count {
        items.push(item(data)?);
    }
    Some(items)
}

fn column<'a>(data: &mut &'a [u8]) -> Option<(&'a str, u32)> {
    let (_flags, name) = (data.split_off(..1)?, text(data)?);
    let (type_id, _modifier) = (data.try_get_u32().ok()?, data.split_off(..4)?);
    Some((name, type_id))
}

fn value<'a>(data: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match data.try_get_u8().ok()? {
        b'n' | b'u' => Some(None),
        b't' => counted(data).map(Some),
        _ => None,
    }
}

fn string<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = data.iter().position(|byte| *byte == 0)?;
    data.split_off(..=end)?.get(..end)
}

fn text<'a>(data: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(string(data)?).ok()
}

fn counted<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(data.try_get_u32().ok()?).ok()?;
    data.split_off(..length)
}
