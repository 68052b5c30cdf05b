INSERT INTO sendoff_outbox_abort (id, source, sent_at, requested_at, message_seq, is_deleted, created_at, topic, `key`)
SELECT :id, :source, m.sent_at, TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), m.message_seq, CASE WHEN m.message_seq > 0 THEN CAST(:is_deleted AS SIGNED) ELSE 0 END,
       nullif(m.created_at, 0), m.topic, nullif(m.`key`, '')
  FROM (SELECT CAST(:sent_at AS SIGNED) AS sent_at, CAST(:created_at AS SIGNED) AS created_at, CAST(:message_seq AS SIGNED) AS message_seq, :topic AS topic, :key AS `key`) m WHERE true
ON DUPLICATE KEY UPDATE requested_at = requested_at
