-- Version 10 adds these columns before this runs:
--   sendoff_barrier.cancellation: skip or abort, once a batch is cancelled. A batch that had ended before keeps its state.
--   sendoff_barrier.answered_by: JSON: the topics that its deadline waits for.
--   sendoff_barrier_member.final_outcome: How a member's message ended, unless that resolved the member as a success. A reopening applies it.

-- Workers see a batch's commands before they are applied. One comparison keeps sends cheap.
CREATE INDEX IF NOT EXISTS sendoff_outbox_command ON sendoff_outbox (key, topic) WHERE topic < '$sendoff.barrier/';
