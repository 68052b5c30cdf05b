//! The delivery suite, for every store that supports workers.
//!
//! Implement [`Subject`] and call [`delivery_suite!`](crate::delivery_suite).

#![allow(
    clippy::missing_panics_doc,
    clippy::missing_errors_doc,
    reason = "a case panics where the store breaks its contract, and fails where the store fails"
)]

pub mod admin;
pub mod batch;
pub mod batch_life;
pub mod batch_model;
pub mod batch_results;
pub mod batch_separation;
pub mod batch_targets;
pub mod claim;
pub mod fan_out;
mod fixture;
pub mod model;
pub mod receipts;
pub mod repeats;
pub mod results;
pub mod schedule;
pub mod selection;

pub use fixture::Subject;

/// The number of cases in the suite.
pub const CASES: usize = 72;

/// Checks a generated list of cases against the committed count and the source files.
pub fn check_the_list(listed: &[&str]) {
    crate::cases::check(
        listed,
        CASES,
        &[
            include_str!("admin.rs"),
            include_str!("batch.rs"),
            include_str!("batch_life.rs"),
            include_str!("batch_model.rs"),
            include_str!("batch_results.rs"),
            include_str!("batch_separation.rs"),
            include_str!("batch_targets.rs"),
            include_str!("claim.rs"),
            include_str!("fan_out.rs"),
            include_str!("model.rs"),
            include_str!("receipts.rs"),
            include_str!("repeats.rs"),
            include_str!("results.rs"),
            include_str!("schedule.rs"),
            include_str!("selection.rs"),
        ],
    );
}

/// Generates one test per case for a [`Subject`] in scope. Call it in a module of its own.
#[macro_export]
macro_rules! delivery_suite {
    ($subject:ident) => {
        $crate::__suite_tests! { delivery check_the_list $subject []
            admin {
                an_outcome_is_recorded_once_and_expires
                a_backlog_hides_no_other_subscriber_or_key
                the_reports_of_workers_add_up
            }
            batch {
                a_long_report_keeps_every_name
                a_bad_result_or_header_stops_nothing
                an_operator_ends_members_in_the_outbox
                a_child_is_nested_even_after_it_has_ended
                a_message_leaves_its_success_to_its_child
                a_cancellation_reaches_nested_batches
                the_backlog_has_only_possible_answers
            }
            batch_life {
                a_batch_lasts_as_long_as_its_delayed_members
                finished_children_last_as_long_as_their_parent
                the_id_of_a_quarantined_member_stays_in_use
                a_retry_leads_to_a_second_continuation
                a_retry_reaches_a_failed_child
                a_new_child_of_a_cancelled_batch_runs_no_member
                a_waiting_addition_makes_no_other_message_a_member
                an_ended_batch_can_be_cancelled
                a_deadline_waits_only_for_possible_answers
            }
            batch_model {
                a_batch_continues_once_whatever_happens
            }
            batch_results {
                a_cancelled_batch_shows_which_members_ran
                a_repair_counts_while_its_batch_is_open
                a_repair_meets_a_quota_but_cannot_undo_a_first_failure
                a_repaired_member_gets_the_outcome_of_its_child
                a_member_that_is_requeued_before_the_reopening_adds_members
            }
            batch_separation {
                a_stale_result_resolves_no_member
                a_result_belongs_to_one_batch
                a_tenants_barrier_neither_lists_nor_cancels_a_member
                a_tenants_barrier_is_no_expiring_batch
                a_message_is_a_member_only_while_its_batch_expects_it
                a_delivery_is_shared_only_with_those_of_its_own_message
                a_report_waits_only_for_its_own_give_ups
            }
            batch_targets {
                a_cancelled_batch_publishes_no_member
                a_publish_resolves_its_member_without_a_subscriber
            }
            claim {
                only_the_first_of_a_key_is_claimed
                a_claim_keeps_to_its_limits
                each_queue_of_a_claim_has_its_own_limits
                early_claims_keep_order_and_limits
                a_dead_workers_claim_is_taken_over
                an_append_does_not_miss_the_end_of_its_key
                two_workers_claim_different_deliveries
                a_quarantine_makes_one_give_up_delivery
            }
            fan_out {
                a_change_of_topics_keeps_every_delivery
                each_matching_subscriber_gets_the_whole_message
                a_message_is_fanned_out_once
                a_wide_fan_out_keeps_the_given_order
                a_long_queue_hides_no_other_queue
            }
            model {
                random_calls_match_the_reference
            }
            receipts {
                a_duplicate_has_the_same_source_and_id
                a_brokers_message_takes_its_turn_in_its_line
                a_backlog_has_only_deliveries_that_will_run
            }
            repeats {
                a_repeated_message_does_not_block_its_key
                a_message_in_the_place_of_a_copy_stays
                a_topic_keeps_the_time_of_its_first_registration
                a_removal_leaves_the_other_subscribers
            }
            results {
                a_stale_result_changes_nothing
                each_result_needs_its_own_claim
                each_result_keeps_its_own_conditions
                a_released_delivery_is_not_claimed_early
                only_a_subscriber_that_asked_gets_a_give_up
                a_requeued_delivery_goes_to_the_end_of_its_line
                a_result_overtakes_only_older_deliveries_of_its_key
            }
            schedule {
                only_the_first_change_of_a_version_counts
                a_tick_is_replaced_only_if_it_has_not_run
                only_the_holder_of_a_tick_records_its_result
            }
            selection {
                a_run_stops_at_the_first_obstacle
                a_quarantined_successor_is_not_claimed
                deliveries_are_claimed_in_the_order_they_became_ready
                a_busy_key_hides_no_delivery_of_a_slow_one
                only_an_untouched_follower_is_fresh
                a_lease_ends_when_its_time_is_over
                a_list_obeys_every_filter
            }
        }
    };
}
