INSERT INTO sendoff_outbox_abort (id, source, sent_at, due_at, is_deleted, requested_at, message_seq, topic, `key`)
SELECT :id, :source, CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS SIGNED) = 1 THEN m.created_at ELSE m.sent_at END,
       CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS SIGNED) = 1 THEN m.sent_at END, CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS SIGNED) = 1 THEN 1 ELSE 0 END,
       TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), m.message_seq, m.topic, nullif(m.`key`, '')
  FROM (SELECT CAST(:sent_at AS SIGNED) AS sent_at, CAST(:created_at AS SIGNED) AS created_at, CAST(:message_seq AS SIGNED) AS message_seq, :topic AS topic, :key AS `key`) m WHERE true
ON DUPLICATE KEY UPDATE requested_at = requested_at
