REPLACE INTO sendoff_outbox_result (seq, id, source, subscriber, sent_at, kept_at, result)
SELECT d.seq, d.id, d.source, d.subscriber, d.sent_at, TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), :result
  FROM sendoff_outbox_delivery AS d FORCE INDEX (PRIMARY) WHERE d.seq = CAST(:seq AS SIGNED) AND abs(d.claim) = CAST(:claim AS SIGNED) AND d.give_up IS NULL
