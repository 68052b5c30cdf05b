//! Converts members and evidence to and from rows.

use sendoff_core::Result;
use sendoff_core::barrier::plain::Found;
use sendoff_core::barrier::{
    Evidence, EvidenceKind, MemberName, MemberOutcome, Outcome, Outcomes, Page,
};
use sendoff_core::time::Timestamp;

use super::header::{decode, encode};
use crate::sql::value::{Fields, Value, corrupt};

/// Maximum members or barriers per page.
pub(crate) const PAGE_MAX: u32 = 1_000;

const UNKNOWN: &str = "unknown";
const LATE: &str = "late";

/// The exclusive lower bound of a page. No name is empty, so the empty one precedes them all.
pub(crate) fn after(name: Option<&MemberName>) -> Value {
    name.map_or(Value::Blob(Vec::new()), Value::name)
}

/// Reads `name, grp, resolved_at, outcome, channel, missing`.
pub(crate) fn found(row: &mut Fields) -> Result<(MemberName, String, Found)> {
    let (name, group, at) = (row.name()?, row.text()?, row.maybe_time()?);
    let (outcome, channel) = (row.maybe_text()?, row.maybe_text()?);
    let resolved = at
        .map(|at| (Outcome::decode(&outcome.unwrap_or_default()), at, channel.unwrap_or_default()));
    Ok((name, group, Found { resolved, missing: row.bool()? }))
}

fn limit(page: &Page) -> u32 {
    page.limit.clamp(1, PAGE_MAX)
}

/// The parameters of a page query: barrier, name (the only one, or the lower bound) and limit.
pub(crate) fn page_values(no: i64, page: &Page) -> Vec<Value> {
    let name = after(page.only.as_ref().or(page.after.as_ref()));
    vec![Value::Integer(no), name, Value::Integer(limit(page).into())]
}

/// Reads rows of `name, resolved_at, outcome, channel`.
pub(crate) fn outcomes(page: &Page, rows: Vec<Fields>) -> Result<Outcomes> {
    let members = rows.into_iter().map(|mut row| {
        Ok(MemberOutcome {
            member: row.name()?,
            at: row.maybe_time()?,
            outcome: row.maybe_text()?.map(|outcome| Outcome::decode(&outcome)),
            channel: row.maybe_text()?.unwrap_or_default(),
        })
    });
    let members = members.collect::<Result<Vec<_>>>()?;
    let is_full = page.only.is_none() && members.len() >= limit(page) as usize;
    let next_after = members.last().filter(|_| is_full).map(|last| last.member.clone());
    Ok(Outcomes { members, next_after })
}

/// Reads `at, kind, member, near, ok, channel`.
pub(crate) fn evidence(mut row: Fields) -> Result<Evidence> {
    Ok(Evidence {
        at: row.time()?,
        kind: match row.text()?.as_str() {
            UNKNOWN => EvidenceKind::Unknown,
            LATE => EvidenceKind::Late,
            _ => return Err(corrupt("invalid evidence kind")),
        },
        member: row.name()?,
        near: decode("evidence", &row.text()?)?,
        ok: row.bool()?,
        channel: row.text()?,
    })
}

/// The values that [`evidence`] reads.
pub(crate) fn evidence_values(evidence: &Evidence, at: Timestamp) -> Result<[Value; 6]> {
    Ok([
        Value::time(at),
        Value::text(match evidence.kind {
            EvidenceKind::Unknown => UNKNOWN,
            EvidenceKind::Late => LATE,
        }),
        Value::name(&evidence.member),
        Value::Text(encode("evidence", &evidence.near)?),
        Value::bool(evidence.ok),
        Value::text(&evidence.channel),
    ])
}
