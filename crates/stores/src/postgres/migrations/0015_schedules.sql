-- The tables are locked in the order in which running workers read them.
ALTER TABLE sendoff.outbox_subscriber ADD COLUMN IF NOT EXISTS added_at bigint;

-- first_seq: the seq that a delivery had before it was moved to the end of its line.
-- inherited_failures, inherited_since: the failed attempts and the oldest send time of the deliveries that it superseded.
-- overtaken: 1 if a newer delivery of its key went ahead, and 0 if a worker must still check that.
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

-- A message that is older than its subscriber's topic may have been overtaken. The outcomes of its key show whether it was.
ALTER TABLE sendoff.outbox_outcome ADD COLUMN IF NOT EXISTS message_seq bigint;
