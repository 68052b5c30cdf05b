//! The query on the deliveries behind a claimed one.

use sendoff_core::store::delivery::{BatchMember, Follower, Followers};

use super::read::{MAY_BE_MEMBER, aborted_at, in_inbox, integer, number, text};
use super::statement::Sql;
use crate::sql::value::Fields;

/// Bounds the size of a read. A delivery that may be a member and has longer headers is not fresh.
const HEADERS_BYTES_MAX: usize = 4_096;

pub(super) fn query(sql: &Sql, line: i64, after: i64, rows_max: usize) -> String {
    let line = sql.integer(line);
    let may_be_member = format!("f.headers {MAY_BE_MEMBER}");
    let is_short = format!("octet_length(f.headers) <= {HEADERS_BYTES_MAX}");

    format!(
        "SELECT f.seq, f.topic, f.size,
                CASE WHEN coalesce(f.claim, f.quarantined_at, nullif(f.overtaken, 0), {}, {}) IS NULL AND f.failures IS NULL AND ({is_short} OR NOT ({may_be_member})) THEN 1 END,
                {}, f.source, f.id, CASE WHEN {is_short} AND {may_be_member} THEN f.headers END
           FROM {} LIMIT {}",
        in_inbox("f"),
        aborted_at("f", "f.sent_at"),
        sql.last_in_line("l.seq", &line),
        sql.in_order("line", &line, &sql.integer(after), ""),
        sql.count(rows_max),
    )
}

pub(super) fn to_followers(rows: Vec<Fields>) -> Followers {
    let mut followers = Followers::default();

    for mut fields in rows {
        let mut follower = Follower::default();
        follower.seq = number(&mut fields);
        follower.topic = text(&mut fields);
        follower.size = number(&mut fields);
        follower.is_fresh = integer(&mut fields).is_some();
        followers.last_seq = number(&mut fields);

        let source = text(&mut fields);
        let id = text(&mut fields);
        follower.member =
            fields.maybe_bytes().and_then(|headers| BatchMember::of(&source, &id, &headers));
        followers.rows.push(follower);
    }
    followers
}
