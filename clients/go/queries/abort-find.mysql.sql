SELECT m.sent_at, max(m.created_at) AS created_at, max(m.message_seq) AS message_seq, max(m.topic) AS topic, max(m.`key`) AS `key` FROM (
    SELECT CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END AS sent_at, o.created_at AS created_at, o.seq AS message_seq, o.topic, coalesce(o.`key`, '') AS `key`
      FROM sendoff_outbox o FORCE INDEX (PRIMARY) WHERE o.seq = coalesce((SELECT seq FROM sendoff_message_key WHERE id = :id AND source = :source),
               IF(EXISTS (SELECT 1 FROM information_schema.statistics
                           WHERE table_schema = database() AND table_name = 'sendoff_outbox' AND column_name = 'id'),
                  (SELECT max(seq) FROM sendoff_outbox WHERE id = :id AND source = :source), NULL)) AND o.id = :id AND o.source = :source AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL AND substr(o.topic, 1, 9) <> '$sendoff.'
       AND (EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE replace(s.name, '.', '') = s.name AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)
            OR NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber) AND NOT EXISTS (SELECT 1 FROM sendoff_relay) AND NOT EXISTS (SELECT 1 FROM sendoff_tally WHERE published > 0))
    UNION ALL SELECT d.sent_at, 0, 0, '', '' FROM sendoff_outbox_delivery AS d FORCE INDEX (by_id) WHERE d.id = :id AND d.source = :source AND d.give_up IS NULL
) m GROUP BY m.sent_at
