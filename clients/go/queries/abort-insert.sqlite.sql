INSERT INTO sendoff_outbox_abort (id, source, sent_at, due_at, is_deleted, requested_at, message_seq, topic, `key`)
SELECT :id, :source, CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS INTEGER) = 1 THEN m.created_at ELSE m.sent_at END,
       CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS INTEGER) = 1 THEN m.sent_at END, CASE WHEN m.message_seq > 0 AND CAST(:is_deleted AS INTEGER) = 1 THEN 1 ELSE 0 END,
       (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000), m.message_seq, m.topic, nullif(m.`key`, '')
  FROM (SELECT CAST(:sent_at AS INTEGER) AS sent_at, CAST(:created_at AS INTEGER) AS created_at, CAST(:message_seq AS INTEGER) AS message_seq, :topic AS topic, :key AS `key`) m WHERE true
ON CONFLICT DO NOTHING
