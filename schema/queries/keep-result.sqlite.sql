REPLACE INTO sendoff_outbox_result (seq, id, source, subscriber, sent_at, kept_at, result)
SELECT d.seq, d.id, d.source, d.subscriber, d.sent_at, (CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000), :result
  FROM sendoff_outbox_delivery AS d NOT INDEXED WHERE d.seq = CAST(:seq AS INTEGER) AND abs(d.claim) = CAST(:claim AS INTEGER) AND d.give_up IS NULL
