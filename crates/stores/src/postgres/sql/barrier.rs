//! Calls to the barrier functions defined by the migrations. Each returns one column of JSON text.

use std::time::Duration;

pub(in crate::postgres) const BARRIER_INSERT: &str =
    "SELECT sendoff.barrier_insert($1, $2, $3, $4, $5, $6)";
pub(in crate::postgres) const BARRIER_RESOLVE: &str =
    "SELECT sendoff.barrier_resolve($1, $2, $3, $4, $5, $6, $7, $8)";
pub(in crate::postgres) const BARRIER_RESOLVE_ONE: &str =
    "SELECT sendoff.barrier_resolve_one($1, $2, $3, $4, $5, $6, $7)";
pub(in crate::postgres) const BARRIER_RUN: &str = "SELECT sendoff.barrier_run($1, $2)";
pub(in crate::postgres) const BARRIER_UNUSABLE: &str =
    "SELECT sendoff.barrier_unusable($1, $2, $3, $4)::text";
pub(in crate::postgres) const BARRIER_GROW: &str = "SELECT sendoff.barrier_grow($1, $2, $3, $4)";
pub(in crate::postgres) const BARRIER_APPLY: &str = "SELECT sendoff.barrier_apply($1, $2, $3)";
pub(in crate::postgres) const BARRIER_ANSWERED_BY: &str =
    "SELECT sendoff.barrier_answered_by($2, $3, $1)::text";
pub(in crate::postgres) const BARRIER_SEAL: &str = "SELECT sendoff.barrier_seal($1, $2)";
pub(in crate::postgres) const BARRIER_CANCEL: &str = "SELECT sendoff.barrier_cancel($1, $2)";
pub(in crate::postgres) const BARRIER_REOPEN: &str = "SELECT sendoff.barrier_reopen($1, $2, $3)";

pub(in crate::postgres) const BARRIER_STATE: &str = "SELECT sendoff.barrier_state($1, $2)";
/// What the acker role may read of [`BARRIER_STATE`], in the same form.
pub(in crate::postgres) const BARRIER_STATE_WITHOUT_VALUE: &str = "
    SELECT (s || times || jsonb_build_object(
               'incarnation', s -> 'run',
               'parent', s #> '{parent,id}',
               'parent_member', encode(coalesce(decode(s #>> '{parent,member,base64}', 'base64'),
                                                convert_to(s #>> '{parent,member}', 'UTF8')), 'hex')))::text
      FROM sendoff.barrier_status($2, $1) AS s,
           LATERAL (SELECT jsonb_object_agg(name, (extract(epoch FROM (s ->> name)::timestamptz) * 1000000)::bigint)
                      FROM unnest(ARRAY['created_at', 'deadline_at', 'completed_at', 'last_ack_at', 'expires_at']) AS name
           ) AS micros (times)";
pub(in crate::postgres) const BARRIER_PAGE: &str =
    "SELECT sendoff.barrier_page($1, $2, $3, $4, $5)";
pub(in crate::postgres) const BARRIER_LATE: &str = "SELECT coalesce(json_agg(sendoff.barrier_late($2, u.name, $1)::text ORDER BY u.n), '[]')::text \
       FROM unnest($3::bytea[]) WITH ORDINALITY AS u (name, n)";
pub(in crate::postgres) const BARRIER_LIST: &str = "SELECT sendoff.barrier_list($1, $2, $3)";
pub(in crate::postgres) const BARRIER_REASONS: &str = "SELECT sendoff.barrier_reasons($1, $2)";
pub(in crate::postgres) const BARRIER_NAMES: &str = "SELECT json_agg(encode(n, 'hex'))::text \
      FROM sendoff.barrier_names($1, $2, $3, $4) AS n";
pub(in crate::postgres) const BARRIER_RECORD_REJECTED: &str = "SELECT coalesce(nullif(sendoff.barrier_witness($1, $2, $3, $4, $5, $6, $7, $8)::text, ''), 'null')";

pub(in crate::postgres) const BARRIER_DUE: &str = "SELECT sendoff.barrier_due($1, $2, $3, $4, $5)";
/// The [`crate::sql::nested::Nested`] barriers that may descend from $1, unless it has no child.
pub(in crate::postgres) const BARRIER_NESTED: &str = "WITH a AS MATERIALIZED ( \
        SELECT tenant, id, deadline_at, expires_at, \
               least(expires_at, created_at + interval '7 days') AS first_expiry \
          FROM sendoff.barrier WHERE no = $1::bigint), \
    family AS NOT MATERIALIZED ( \
        SELECT * FROM sendoff.barrier WHERE NOT gone \
           AND expires_at BETWEEN (SELECT first_expiry FROM a) AND (SELECT expires_at FROM a)) \
    SELECT coalesce(json_agg(json_build_object( \
               'id', c.id, 'parent', c.parent_id, 'incarnation', c.incarnation, 'epoch', c.epoch, \
               'has_ended', c.state <> 'open' \
                   OR c.first_failure AND sendoff.barrier_has_failed(c.no, c.opened_at), \
               'is_overdue', c.on_deadline = 'continue' AND (c.deadline_at <= a.deadline_at) IS TRUE) \
           ORDER BY c.no), '[]')::text \
      FROM a, family c \
     WHERE (SELECT count(*) FROM family WHERE parent_id = (SELECT id FROM a)) > 0 \
       AND c.tenant || '' = a.tenant \
       AND (SELECT m.resolved_at IS NULL FROM sendoff.barrier p, sendoff.barrier_member m \
             WHERE p.tenant = c.tenant AND p.id = c.parent_id AND NOT p.gone AND p.state = 'open' \
               AND m.barrier = p.no AND m.name = c.parent_member)";
pub(in crate::postgres) const BARRIER_CLOSE: &str =
    "SELECT sendoff.barrier_close($1, $2, $3)::text";
pub(in crate::postgres) const BARRIER_GIVE_UP: &str =
    "SELECT to_json(encode(sendoff.barrier_give_up($1, $2, $3, $4), 'hex'))::text";
pub(in crate::postgres) const BARRIER_CLOSED: &str = "SELECT sendoff.barrier_closed($1, $2)::text";
pub(in crate::postgres) const BARRIER_FINDINGS: &str = "SELECT coalesce(json_agg(f), '[]')::text FROM sendoff.barrier_findings($1::bigint, $2::integer) AS f";
pub(in crate::postgres) const BARRIER_REPAIR: &str =
    "SELECT to_json(sendoff.barrier_mend($1))::text";
/// Unlike the others, returns a number.
pub(in crate::postgres) const BARRIER_SWEEP: &str =
    "SELECT sendoff.barrier_sweep(least($1::bigint, 2147483647)::integer)";

/// The barrier that an id currently refers to, with its probe.
pub(in crate::postgres) const BARRIER_CURRENT_RUN: &str = "SELECT (SELECT json_build_object( \
        'incarnation', b.incarnation, 'epoch', b.epoch, 'probe', b.probe)::text \
      FROM sendoff.barrier b WHERE b.tenant = $1 AND b.id = $2 AND NOT b.gone)";

/// Makes a probe's transaction read-only, with the role's default search path.
pub(in crate::postgres) fn probe_session(timeout: Option<Duration>) -> String {
    let bound = timeout.map_or_else(String::new, |timeout| {
        format!("; SET LOCAL statement_timeout = {}", timeout.as_millis())
    });
    format!("SET TRANSACTION READ ONLY; SET LOCAL search_path TO DEFAULT{bound}; SELECT 1")
}
