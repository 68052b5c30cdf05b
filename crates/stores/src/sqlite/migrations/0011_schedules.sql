-- Version 11 adds succeeded_at, failed_at, gave_up_at and last_error to sendoff_outbox_schedule before this runs.
-- They hold a schedule's latest results, which outlive its ticks and their outcomes. A success clears the last three.

-- It also adds these columns to sendoff_outbox_delivery.
-- first_seq: the seq that a delivery had before it was moved to the end of its line.
-- inherited_failures, inherited_since: the failed attempts and the oldest send time of the deliveries that it superseded.
-- overtaken: 1 if a newer delivery of its key went ahead, and 0 if a worker must still check that.

-- It adds added_at to sendoff_outbox_subscriber, and message_seq to sendoff_outbox_outcome.
-- A message that is older than its subscriber's topic may have been overtaken. The outcomes of its key show whether it was.
