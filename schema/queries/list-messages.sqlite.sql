WITH found AS (
    SELECT 0 AS part, 0 AS seq, 1 AS is_stop
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o NOT INDEXED WHERE o.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[0]'), 999999999999999999) ORDER BY o.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('delayed')) THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o NOT INDEXED WHERE o.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[0]'), 999999999999999999) ORDER BY o.seq DESC LIMIT CASE WHEN :state IN ('waiting') AND NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u CROSS JOIN sendoff_outbox AS o NOT INDEXED ON o.seq = u.seq WHERE u.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[0]'), 999999999999999999) ORDER BY u.seq DESC LIMIT CASE WHEN :state IN ('waiting') AND (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o INDEXED BY sendoff_outbox_quarantine WHERE o.quarantined_at IS NOT NULL AND o.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[0]'), 999999999999999999) ORDER BY o.seq DESC LIMIT CASE WHEN :state IN ('quarantined') THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_key WHERE d.`key` = :key AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('quarantined', 'retrying', 'running', 'waiting')) AND :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_claim WHERE d.claim IS NOT NULL AND d.seq + 0 < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq + 0 DESC LIMIT CASE WHEN :state IN ('running') AND :key IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'waiting' AND d.subscriber = :subscriber AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'waiting' AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'parked' AND d.subscriber = :subscriber AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'parked' AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'retrying' AND d.subscriber = :subscriber AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('retrying')) AND :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'retrying' AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('retrying')) AND :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'quarantined' AND d.subscriber = :subscriber AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('quarantined')) AND :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'quarantined' AND d.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ORDER BY d.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('quarantined')) AND :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_key WHERE e.`key` = :key AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('discarded', 'skipped', 'superseded', 'handled')) AND :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_subscriber WHERE e.subscriber = :subscriber AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_topic WHERE e.topic = :topic AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NULL AND :topic IS NOT NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e NOT INDEXED WHERE e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NULL AND :topic IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'discarded' AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN :state IN ('discarded') AND :key IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'skipped' AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN :state IN ('skipped') AND :key IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'superseded' AND e.seq < coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ORDER BY e.seq DESC LIMIT CASE WHEN :state IN ('superseded') AND :key IS NULL THEN 10001 ELSE 0 END
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
), numbered AS (
    SELECT c.*, row_number() OVER w AS n, sum(c.is_stop) OVER (w ROWS UNBOUNDED PRECEDING) AS stops
      FROM found c WINDOW w AS (PARTITION BY c.part ORDER BY c.seq DESC)
), placed AS (
    SELECT c.*, row_number() OVER (ORDER BY CASE WHEN c.stops = 0 THEN 0 ELSE 1 END, c.part, c.seq DESC) AS place
      FROM numbered c WHERE c.n <= CAST(:max_rows AS INTEGER) + 1
), sized AS (
    SELECT c.*, CASE WHEN CAST(:with_bodies AS INTEGER) = 1 AND c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) THEN coalesce(CASE c.part WHEN 1 THEN (SELECT length(CAST(o.headers AS BLOB)) + length(CAST(o.body AS BLOB)) FROM sendoff_outbox o WHERE o.seq = c.seq)
        WHEN 2 THEN (SELECT d.size FROM sendoff_outbox_delivery d WHERE d.seq = c.seq) END, 0) ELSE 0 END AS size FROM placed c
), summed AS (
    SELECT c.*, sum(c.size) OVER (ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.size AS bytes FROM sized c
), continued AS (
    SELECT c.*, first_value(CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC)
        || '-' || CASE WHEN first_value(CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[1]'), 999999999999999999) ELSE first_value(CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC) END
        || '-' || CASE WHEN first_value(CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(json_extract('[' || replace(:after, '-', ',') || ']', '$[2]'), 999999999999999999) ELSE first_value(CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC) END AS next FROM summed c
)
SELECT CASE c.part
           WHEN 1 THEN o.id
           WHEN 2 THEN d.id
           WHEN 3 THEN e.id END AS id,
       CASE c.part
           WHEN 1 THEN o.source
           WHEN 2 THEN d.source
           WHEN 3 THEN e.source END AS source,
       CASE c.part
           WHEN 1 THEN o.topic
           WHEN 2 THEN d.topic
           WHEN 3 THEN e.topic END AS topic,
       CASE c.part
           WHEN 1 THEN o.`key`
           WHEN 2 THEN d.`key`
           WHEN 3 THEN e.`key` END AS `key`,
       CASE c.part
           WHEN 2 THEN d.subscriber
           WHEN 3 THEN e.subscriber END AS subscriber,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END
           WHEN 2 THEN CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END
           WHEN 3 THEN CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END END AS state,
       CASE c.part
           WHEN 1 THEN 0
           WHEN 2 THEN d.attempts
           WHEN 3 THEN CASE WHEN e.outcome IN ('handled', 'duplicate') THEN e.attempts + 1 ELSE e.attempts END END AS attempts,
       CASE c.part
           WHEN 1 THEN o.last_error
           WHEN 2 THEN json_extract(d.failures, '$[0].error')
           WHEN 3 THEN CASE WHEN e.outcome NOT IN ('handled', 'duplicate') THEN json_extract(e.failures, '$[0].error') END END AS error,
       CASE c.part
           WHEN 1 THEN o.created_at
           WHEN 2 THEN coalesce(d.created_at, d.sent_at)
           WHEN 3 THEN coalesce(e.created_at, e.sent_at) END AS sent_at,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.due_at > o.created_at THEN o.due_at END
           WHEN 2 THEN CASE WHEN d.created_at IS NOT NULL THEN d.sent_at ELSE NULL END
           WHEN 3 THEN CASE WHEN e.created_at IS NOT NULL THEN e.sent_at ELSE (SELECT a.due_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END END AS due_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END END AS retry_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END
           WHEN 3 THEN e.started_at END AS started_at,
       CASE c.part
           WHEN 1 THEN o.quarantined_at
           WHEN 2 THEN d.quarantined_at
           WHEN 3 THEN e.ended_at END AS ended_at,
       CASE c.part
           WHEN 1 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END)
           WHEN 2 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = d.id AND a.source = d.source AND a.sent_at = d.sent_at)
           WHEN 3 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END AS cancelled_at,
       CASE c.part
           WHEN 3 THEN (SELECT r.result FROM sendoff_outbox_result AS r INDEXED BY sendoff_outbox_result_id WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1) END AS result,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS INTEGER) = 1 THEN CAST(o.headers AS TEXT) END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS INTEGER) = 1 THEN d.headers END END AS headers,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS INTEGER) = 1 THEN CAST(o.body AS BLOB) END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS INTEGER) = 1 THEN d.body END END AS body,
       nullif(c.next, '0-0-0') AS next
FROM continued c
  LEFT JOIN sendoff_outbox AS o NOT INDEXED ON c.part = 1 AND o.seq = c.seq
  LEFT JOIN sendoff_outbox_delivery AS d NOT INDEXED ON c.part = 2 AND d.seq = c.seq
  LEFT JOIN sendoff_outbox_outcome AS e NOT INDEXED ON c.part = 3 AND e.seq = c.seq
WHERE c.part = 0 OR (c.stops = 0 AND c.place <= CAST(:max_rows AS INTEGER) AND c.bytes < 16777216)
ORDER BY c.place
