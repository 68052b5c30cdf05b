//! Hidden aliases for released names.

/// Declares a module's aliases in that module, so that their paths do not change.
macro_rules! aliases {
    (barrier) => {
        #[doc(hidden)]
        pub use self::lifetime as life;
    };
    (barrier::ack) => {
        #[doc(hidden)]
        pub use self::an_unknown_barrier_is_reported as a_barrier_that_is_not_there_is_told;
    };
    (barrier::deadline) => {
        #[doc(hidden)]
        pub use self::{
            a_malformed_internal_task_is_quarantined as a_malformed_errand_goes_to_quarantine,
            an_internal_task_is_not_trusted as an_errand_is_trusted_with_nothing,
        };
    };
    (barrier::nest) => {
        #[doc(hidden)]
        pub use self::a_childs_failures_are_reported as a_childs_failures_are_told;
    };
    (barrier::probe) => {
        #[doc(hidden)]
        pub use self::an_impossible_probe_is_reported as what_cannot_be_probed_is_told;
    };
    (barrier::read) => {
        #[doc(hidden)]
        pub use self::why_reports_what_a_barrier_waits_for as why_tells_what_a_barrier_waits_for;
    };
    (inbox) => {
        #[doc(hidden)]
        pub use self::{
            concurrency as meet,
            quarantine as aside,
            retention as keep,
        };
    };
    (inbox::claim) => {
        #[doc(hidden)]
        pub use self::{
            a_claim_has_one_holder as a_claim_is_had_by_one,
            one_of_many_concurrent_claims_succeeds as of_many_claims_at_once_one_is_had,
        };
    };
    (inbox::quarantine) => {
        #[doc(hidden)]
        pub use self::{
            a_delivery_quarantined_twice_is_one_entry as what_is_set_aside_again_is_one_entry,
            quarantined_deliveries_are_listed as what_is_set_aside_is_listed,
            what_does_not_decode_can_be_discarded as what_does_not_decode_is_not_requeued,
        };
    };
    (publisher::limits) => {
        #[doc(hidden)]
        pub use self::an_oversize_message_is_detected_before_the_publish as an_oversize_message_is_told_before_the_publish;
    };
    (relay::batch) => {
        #[doc(hidden)]
        pub use self::a_flush_publishes_one_batch_oldest_first_and_reports_it as a_flush_publishes_one_batch_oldest_first_and_tells_how_it_went;
    };
    (relay::drain) => {
        #[doc(hidden)]
        pub use self::a_short_lived_relay_sweeps_too as who_runs_now_and_then_and_briefly_sweeps_too;
    };
    (relay::modes) => {
        #[doc(hidden)]
        pub use self::a_busy_root_does_not_starve_another as however_much_one_root_has_another_ones_message_is_among_the_next;
    };
    (step::barriers) => {
        #[doc(hidden)]
        pub use self::{
            a_different_answer_rolls_back_and_is_reported as an_answer_that_differs_undoes_all_and_is_told,
            a_reported_refusal_is_compared_too as a_refusal_that_was_told_is_compared_too,
            barrier_operations_and_items_commit_together as acts_and_items_commit_together,
        };
    };
    (store) => {
        #[doc(hidden)]
        pub use self::{
            admin as desk,
            fetch as look,
            quick_fetch as glance,
            repair as mend,
            retention as keep,
        };
    };
    (store::admin) => {
        #[doc(hidden)]
        pub use self::a_found_message_has_its_full_status as what_is_found_is_told_in_full;
    };
    (store::backlog) => {
        #[doc(hidden)]
        pub use self::{
            a_row_reports_how_long_it_has_been_due as a_row_tells_how_long_it_has_been_due,
            the_backlog_matches_the_admin_stats as a_backlog_is_counted_as_the_desk_counts_it,
        };
    };
    (store::bound) => {
        #[doc(hidden)]
        pub use self::{
            a_fetch_is_bounded_in_bytes as a_look_is_bounded_in_bytes,
            a_fetch_is_bounded_in_rows as a_look_is_bounded_in_rows,
            a_fetch_is_bounded_in_rows_per_lane as a_look_is_bounded_in_rows_of_one_lane,
            a_fetch_omits_nothing_from_complete_lanes as a_look_leaves_nothing_out_of_lanes_that_it_calls_whole,
        };
    };
    (store::claim) => {
        #[doc(hidden)]
        pub use self::{
            an_undecodable_row_can_be_claimed_and_quarantined as a_row_that_does_not_decode_can_be_claimed_and_set_aside,
            one_mark_takes_results_of_every_kind as one_mark_takes_verdicts_of_every_kind,
            rows_held_behind_a_quarantined_row_are_released as what_was_held_behind_a_row_that_is_set_aside_goes_on,
            rows_marked_as_published_are_retained_if_enabled as what_is_marked_as_published_is_kept_where_the_store_keeps,
        };
    };
    (store::claim_pause) => {
        #[doc(hidden)]
        pub use self::no_pause_blocks_an_internal_task as no_pause_keeps_an_errand_back;
    };
    (store::fence) => {
        #[doc(hidden)]
        pub use self::{
            a_late_publish_is_recorded_and_reported as a_late_publish_is_recorded_and_told,
            a_late_result_is_fenced as a_late_verdict_is_fenced,
            a_result_after_the_release_is_fenced as a_verdict_after_the_release_is_fenced,
            another_relays_result_is_fenced as another_relays_verdict_is_fenced,
        };
    };
    (store::fetch) => {
        #[doc(hidden)]
        pub use self::{
            a_fetch_changes_nothing as a_look_changes_nothing,
            a_fetch_reads_its_own_lanes_only as a_look_reads_its_own_lanes_only,
            a_fetch_reads_the_requested_kinds as a_look_reads_the_kinds_that_are_asked_for,
            a_fetch_returns_rows_after_the_lane_cursor as a_look_gives_what_is_above_its_lanes_mark,
            an_undecodable_row_is_reported_and_blocks_nothing as a_row_that_does_not_decode_is_told_and_stops_nothing,
        };
    };
    (store::hold) => {
        #[doc(hidden)]
        pub use self::{
            a_follower_sent_later_is_held_and_released as a_follower_sent_later_is_held_and_let_go,
            a_lease_releases_held_messages_without_a_blocker as held_messages_without_a_blocker_are_let_go_by_a_lease,
            a_message_that_falls_due_is_held_and_released as a_message_that_falls_due_is_held_and_let_go,
        };
    };
    (store::pause) => {
        #[doc(hidden)]
        pub use self::{
            a_target_resumes_rows_up_to_its_capacity as a_target_takes_back_what_it_has_room_for,
            another_result_unparks_a_parked_row as a_parked_row_that_gets_another_verdict_is_parked_no_more,
            each_row_of_a_settlement_holds_by_its_own_result as each_row_of_one_settlement_holds_as_its_own_verdict_says,
            parked_rows_are_not_fetched_and_resume_in_order as a_parked_row_leaves_the_looks_and_comes_back_in_order,
            parked_rows_fill_no_fetch_and_resume_in_bounded_steps as parked_rows_fill_no_look_and_come_back_in_bounded_steps,
        };
    };
    (store::policy) => {
        #[doc(hidden)]
        pub use self::{
            a_total_order_fetch_is_in_seq_order as the_line_of_all_rows_is_in_seq_order,
            a_total_order_fetch_skips_non_blocking_failures as the_line_goes_past_what_holds_nobody,
            a_total_order_fetch_stops_at_a_blocker as the_line_ends_at_a_message_that_failed_and_holds,
        };
    };
    (store::quick_fetch) => {
        #[doc(hidden)]
        pub use self::{
            a_quick_fetch_respects_the_fetch_limits as a_glance_keeps_the_bounds_of_a_look,
            a_quick_fetch_returns_the_same_ready_rows as a_glance_gives_the_ready_rows_that_a_look_gives,
        };
    };
    (store::repair) => {
        #[doc(hidden)]
        pub use self::{
            a_discard_releases_the_followers as a_discard_lets_the_followers_go,
            a_repair_affects_only_the_selected_messages as mending_takes_what_is_asked_for,
        };
    };
    (store::retention) => {
        #[doc(hidden)]
        pub use self::{
            a_discarded_message_is_not_retained as what_is_discarded_is_not_kept,
            a_publish_recorded_by_two_relays_is_retained_once as a_publish_that_two_relays_record_is_kept_one_time,
            a_published_message_is_retained_in_full as a_published_message_is_kept_in_full,
            a_resend_selects_by_its_filters as what_is_wanted_is_chosen,
            a_stopped_resend_resumes_after_its_cursor as a_stopped_run_goes_on_behind_its_mark,
            recent_messages_are_listed as what_was_sent_lately_is_told,
            retained_messages_are_resent_unchanged as kept_messages_are_sent_again_as_they_were,
            retention_is_off_by_default as nothing_is_kept_unless_it_is_asked_for,
        };
    };
    (store::roots) => {
        #[doc(hidden)]
        pub use self::repeated_fetches_return_each_roots_rows_in_order as by_and_by_each_roots_rows_are_given_in_their_order;
    };
    (store::send) => {
        #[doc(hidden)]
        pub use self::{
            a_rolled_back_message_is_not_found as a_rolled_back_message_never_was,
            a_savepoint_rollback_undoes_only_its_own_sends as what_a_savepoint_undid_never_was_and_the_rest_is_kept,
            an_admin_send_is_all_or_none as the_desks_send_is_all_or_none,
        };
    };
    (store::settle) => {
        #[doc(hidden)]
        pub use self::{
            a_message_is_quarantined_with_its_reason as a_quarantined_message_is_set_aside_with_its_reason,
            a_result_for_a_deleted_row_is_harmless as a_verdict_on_a_row_that_is_gone_is_harmless,
            one_settlement_takes_results_of_every_kind as one_settlement_takes_verdicts_of_every_kind,
        };
    };
    (store::wait) => {
        #[doc(hidden)]
        pub use self::{
            a_row_reports_its_attempts_and_that_it_blocks as a_row_tells_its_attempts_and_that_it_blocks,
            held_rows_do_not_fill_a_fetch as rows_that_are_held_do_not_fill_a_look,
            waiting_rows_do_not_fill_a_fetch as rows_that_wait_do_not_fill_a_look,
        };
    };
}

pub(crate) use aliases;
