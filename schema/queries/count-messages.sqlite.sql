SELECT c.state, CAST(sum(c.messages) AS INTEGER) AS messages, CASE WHEN max(c.searched) = 10001 THEN 1 ELSE 0 END AS is_capped FROM (
    SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = 'quarantined') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o INDEXED BY sendoff_outbox_quarantine WHERE o.quarantined_at IS NOT NULL AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT CASE WHEN true THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_key WHERE d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'quarantined' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'quarantined' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_key WHERE d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'retrying' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'retrying' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_key WHERE d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_claim WHERE d.claim IS NOT NULL AND d.seq + 0 < 9223372036854775807 ORDER BY d.seq + 0 DESC LIMIT CASE WHEN :key IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o NOT INDEXED WHERE o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT CASE WHEN NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u CROSS JOIN sendoff_outbox AS o NOT INDEXED ON o.seq = u.seq WHERE u.seq < 9223372036854775807 ORDER BY u.seq DESC LIMIT CASE WHEN (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_ready WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_waiting WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND coalesce(retry_at, due_at) <= (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_held WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w INDEXED BY sendoff_outbox_blockers WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_key WHERE d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'waiting' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'waiting' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_subscriber WHERE d.state = 'parked' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d INDEXED BY sendoff_outbox_delivery_state WHERE d.state = 'parked' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'delayed' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('delayed' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000) THEN 'delayed'
                    ELSE 'waiting' END = 'delayed') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND substr(s.topic, -2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT 1 FROM json_each('[' || replace(json_quote(CAST(s.topic AS TEXT)), '.', '","') || ']') t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract('[' || replace(json_quote(CAST(o.topic AS TEXT)), '.', '","') || ']', '$[' || t.key || ']')) END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o NOT INDEXED WHERE o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT CASE WHEN true THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_key WHERE e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'discarded' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_key WHERE e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'skipped' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_key WHERE e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_outcome WHERE e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'superseded' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_key WHERE e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_subscriber WHERE e.subscriber = :subscriber AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e INDEXED BY sendoff_outbox_outcome_topic WHERE e.topic = :topic AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL AND :topic IS NOT NULL THEN 10001 ELSE 0 END
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e NOT INDEXED WHERE e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT CASE WHEN :key IS NULL AND :subscriber IS NULL AND :topic IS NULL THEN 10001 ELSE 0 END
    ) s
) c GROUP BY c.state ORDER BY CASE c.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END
