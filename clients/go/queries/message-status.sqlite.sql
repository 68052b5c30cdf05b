SELECT subscriber, state, attempts, error FROM (
    SELECT records.*, row_number() OVER (PARTITION BY subscriber ORDER BY has_ended, seq DESC) AS recency FROM (
        SELECT '' AS subscriber, 0 AS has_ended, seq, 0 AS attempts, last_error AS error,
               CASE WHEN quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END AS state
          FROM sendoff_outbox o
         WHERE seq = (SELECT seq FROM sendoff_message_key WHERE id = ? AND source = ?)
           AND id = ? AND source = ?
           AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL
        UNION ALL
        SELECT subscriber, 0, seq, attempts, json_extract(failures, '$[0].error'),
               CASE WHEN claim IS NOT NULL THEN 'running' WHEN state = 'parked' THEN 'waiting' ELSE state END
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_id WHERE id = ? AND source = ? AND give_up IS NULL
        UNION ALL
        SELECT subscriber, 1, seq,
               CASE WHEN outcome IN ('handled', 'duplicate') THEN attempts + 1 ELSE attempts END,
               CASE WHEN outcome NOT IN ('handled', 'duplicate') THEN json_extract(failures, '$[0].error') END,
               CASE outcome WHEN 'duplicate' THEN 'handled' ELSE outcome END
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_id WHERE id = ? AND source = ?
        UNION ALL
        SELECT '', 1, 0, 0, NULL, 'unknown'
    ) records
) latest WHERE recency = 1
ORDER BY CASE latest.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END, latest.subscriber
