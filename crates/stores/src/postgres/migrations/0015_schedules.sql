-- first_seq: the seq that a delivery had before it was moved to the end of its line.
-- inherited_failures, inherited_since: the failed attempts and the oldest send time of the deliveries that it superseded.
-- overtaken: 1 if a newer delivery of its key went ahead while it was quarantined.
ALTER TABLE sendoff.outbox_delivery
    ADD COLUMN IF NOT EXISTS first_seq bigint,
    ADD COLUMN IF NOT EXISTS inherited_failures bigint,
    ADD COLUMN IF NOT EXISTS inherited_since bigint,
    ADD COLUMN IF NOT EXISTS overtaken bigint;

-- A schedule's latest results, which outlive its ticks and their outcomes. A success clears the other three columns.
ALTER TABLE sendoff.outbox_schedule
    ADD COLUMN IF NOT EXISTS succeeded_at bigint,
    ADD COLUMN IF NOT EXISTS failed_at bigint,
    ADD COLUMN IF NOT EXISTS gave_up_at bigint,
    ADD COLUMN IF NOT EXISTS last_error text;
