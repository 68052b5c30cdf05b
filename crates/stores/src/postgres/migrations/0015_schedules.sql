-- A schedule's latest results, which outlive its ticks and their outcomes. A success clears the other three columns.
ALTER TABLE sendoff.outbox_schedule
    ADD COLUMN IF NOT EXISTS succeeded_at bigint,
    ADD COLUMN IF NOT EXISTS failed_at bigint,
    ADD COLUMN IF NOT EXISTS gave_up_at bigint,
    ADD COLUMN IF NOT EXISTS last_error text;
