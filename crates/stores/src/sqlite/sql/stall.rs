//! Stall detection.

/// Samples the first rows due at `?1`. Returns when the oldest became due, one of their errors,
/// whether any pause exists, the microseconds since the last publish, and the lowest seq.
pub(in crate::sqlite) const STALL_PROGRESS: &str = concat!(
    "SELECT min(max(coalesce(due_at, created_at), created_at)),
            min(CASE WHEN attempts > 0 THEN 'message ' || id || ' keeps failing: '
                ELSE 'the target has not taken message ' || id || ': ' END || nullif(last_error, '')),
            EXISTS (SELECT 1 FROM sendoff_pause), ?1 - (SELECT published_at FROM sendoff_total WHERE one = 1), min(seq)
       FROM sendoff_outbox WHERE coalesce(due_at, ?1) <= ?1 AND seq IN (
        SELECT * FROM (SELECT seq FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " ORDER BY seq LIMIT 1)
        UNION ALL
        SELECT * FROM (SELECT seq FROM sendoff_outbox INDEXED BY sendoff_outbox_waiting WHERE ",
    is_waiting!(),
    " AND coalesce(retry_at, due_at) < 9223372036854775807
                        ORDER BY coalesce(retry_at, due_at), seq LIMIT 256)
        UNION ALL
        SELECT * FROM (SELECT seq FROM sendoff_parked WHERE mark >= 'target:' ORDER BY mark LIMIT 1))"
);
