SELECT CASE c.part
           WHEN 1 THEN o.id
           WHEN 2 THEN d.id
           WHEN 3 THEN e.id
           WHEN 4 THEN t.id END AS id,
       CASE c.part
           WHEN 1 THEN o.source
           WHEN 2 THEN d.source
           WHEN 3 THEN e.source
           WHEN 4 THEN t.source END AS source,
       CASE c.part
           WHEN 1 THEN o.topic
           WHEN 2 THEN d.topic
           WHEN 3 THEN e.topic
           WHEN 4 THEN t.topic END AS topic,
       CASE c.part
           WHEN 1 THEN o.`key`
           WHEN 2 THEN d.`key`
           WHEN 3 THEN e.`key`
           WHEN 4 THEN t.`key` END AS `key`,
       CASE c.part
           WHEN 2 THEN d.subscriber
           WHEN 3 THEN e.subscriber END AS subscriber,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END
           WHEN 2 THEN CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END
           WHEN 3 THEN CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END
           WHEN 4 THEN 'skipped' END AS state,
       CASE c.part
           WHEN 1 THEN 0
           WHEN 2 THEN d.attempts
           WHEN 3 THEN CASE WHEN e.outcome IN ('handled', 'duplicate') THEN e.attempts + 1 ELSE e.attempts END
           WHEN 4 THEN 0 END AS attempts,
       CASE c.part
           WHEN 1 THEN o.last_error
           WHEN 2 THEN CAST(json_unquote(json_extract(CONVERT(d.failures USING utf8mb4), '$[0].error')) AS BINARY)
           WHEN 3 THEN CASE WHEN e.outcome NOT IN ('handled', 'duplicate') THEN CAST(json_unquote(json_extract(CONVERT(e.failures USING utf8mb4), '$[0].error')) AS BINARY) END END AS error,
       CASE c.part
           WHEN 1 THEN o.created_at
           WHEN 2 THEN coalesce(d.created_at, d.sent_at)
           WHEN 3 THEN coalesce(e.created_at, e.sent_at)
           WHEN 4 THEN t.sent_at END AS sent_at,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.due_at > o.created_at THEN o.due_at END
           WHEN 2 THEN CASE WHEN d.created_at IS NOT NULL THEN d.sent_at ELSE NULL END
           WHEN 3 THEN CASE WHEN e.created_at IS NOT NULL THEN e.sent_at ELSE (SELECT a.due_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END
           WHEN 4 THEN t.due_at END AS due_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END END AS retry_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END
           WHEN 3 THEN e.started_at END AS started_at,
       CASE c.part
           WHEN 1 THEN o.quarantined_at
           WHEN 2 THEN d.quarantined_at
           WHEN 3 THEN e.ended_at
           WHEN 4 THEN t.requested_at END AS ended_at,
       CASE c.part
           WHEN 1 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END)
           WHEN 2 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = d.id AND a.source = d.source AND a.sent_at = d.sent_at)
           WHEN 3 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at)
           WHEN 4 THEN t.requested_at END AS cancelled_at,
       CASE c.part
           WHEN 3 THEN (SELECT r.result FROM sendoff_outbox_result AS r FORCE INDEX (by_id) WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1) END AS result,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN coalesce(o.headers, '{}') END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN d.headers END END AS headers,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN coalesce(o.body, '') END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN d.body END END AS body
FROM (SELECT c.*, row_number() OVER (PARTITION BY c.subscriber ORDER BY c.part, c.seq DESC) AS recency FROM (
    SELECT 1 AS part, o.seq, '' AS subscriber, CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END AS state FROM sendoff_outbox o FORCE INDEX (PRIMARY) WHERE o.seq = coalesce((SELECT seq FROM sendoff_message_key WHERE id = :id AND source = :source),
               IF(EXISTS (SELECT 1 FROM information_schema.statistics
                           WHERE table_schema = database() AND table_name = 'sendoff_outbox' AND column_name = 'id'),
                  (SELECT max(seq) FROM sendoff_outbox WHERE id = :id AND source = :source), NULL)) AND o.id = :id AND o.source = :source AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL
    UNION ALL SELECT 2, d.seq, d.subscriber, CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END FROM sendoff_outbox_delivery AS d FORCE INDEX (by_id) WHERE d.id = :id AND d.source = :source AND d.give_up IS NULL
    UNION ALL SELECT 3, e.seq, e.subscriber, CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END FROM sendoff_outbox_outcome AS e FORCE INDEX (by_id) WHERE e.id = :id AND e.source = :source
    UNION ALL SELECT 4, t.sent_at, '', 'skipped' FROM sendoff_outbox_abort t WHERE t.id = :id AND t.source = :source AND t.is_deleted = 1 AND (SELECT 1 FROM sendoff_outbox_outcome AS e FORCE INDEX (by_id) WHERE e.id = t.id AND e.source = t.source AND e.sent_at > t.sent_at LIMIT 1) IS NULL AND t.settled_at + 0 = 0
) c) c
  LEFT JOIN sendoff_outbox AS o FORCE INDEX (PRIMARY) ON c.part = 1 AND o.seq = c.seq
  LEFT JOIN sendoff_outbox_delivery AS d FORCE INDEX (PRIMARY) ON c.part = 2 AND d.seq = c.seq
  LEFT JOIN sendoff_outbox_outcome AS e FORCE INDEX (PRIMARY) ON c.part = 3 AND e.seq = c.seq
  LEFT JOIN sendoff_outbox_abort AS t ON c.part = 4 AND t.id = :id AND t.source = :source AND t.sent_at = c.seq
WHERE c.recency = 1
ORDER BY CASE c.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END, c.subscriber
