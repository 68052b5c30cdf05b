INSERT INTO sendoff_outbox_abort (id, source, sent_at, requested_at, message_seq, is_deleted, created_at, topic, `key`)
SELECT :id, :source, m.sent_at, (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000), m.message_seq, CASE WHEN m.message_seq > 0 THEN CAST(:is_deleted AS INTEGER) ELSE 0 END,
       nullif(m.created_at, 0), m.topic, nullif(m.`key`, '')
  FROM (SELECT CAST(:sent_at AS INTEGER) AS sent_at, CAST(:created_at AS INTEGER) AS created_at, CAST(:message_seq AS INTEGER) AS message_seq, :topic AS topic, :key AS `key`) m WHERE true
ON CONFLICT DO NOTHING
