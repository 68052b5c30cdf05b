//! The list of cases, and the macro that generates a test for each.

use crate::cases::check;

/// The number of cases in the suite. A case that is written but not listed fails every store's
/// run.
pub const CASES: usize = 103;

/// The source files, used to count the cases written.
const SOURCES: [&str; 15] = [
    include_str!("create.rs"),
    include_str!("ack.rs"),
    include_str!("batch.rs"),
    include_str!("transaction.rs"),
    include_str!("lifetime.rs"),
    include_str!("deadline.rs"),
    include_str!("policy.rs"),
    include_str!("change.rs"),
    include_str!("reopen.rs"),
    include_str!("nest.rs"),
    include_str!("headers.rs"),
    include_str!("order.rs"),
    include_str!("probe.rs"),
    include_str!("read.rs"),
    include_str!("evidence.rs"),
];

/// Checks a generated list of cases against the committed count and the source files.
pub fn check_the_list(listed: &[&str]) {
    check(listed, CASES, &SOURCES);
}

/// Generates one test per case for a [`Subject`](crate::barrier::Subject) in scope.
///
/// Call it in a module of its own. Add `without: [..]` to name each missing
/// [`Capability`](crate::Capability).
#[macro_export]
macro_rules! barrier_suite {
    ($subject:ident $(, without: [$($missing:ident),* $(,)?])?) => {
        $crate::__suite_tests! { barrier check_the_list $subject [$($($missing)*)?]
            create {
                a_barrier_is_as_it_was_created
                an_id_that_is_there_is_answered_and_left_as_it_is
                a_strict_creation_refuses_other_members
                any_other_option_differs
                an_empty_list_completes_at_once
                a_barrier_without_a_continuation_is_a_work_list
                names_are_bytes
                tenants_share_ids_and_nothing_else
                a_deadline_lies_before_the_end
            }
            ack {
                the_last_acknowledgement_sends_one_continuation
                the_first_acknowledgement_wins
                a_failed_acknowledgement_resolves_its_member
                a_repeated_last_acknowledgement_sends_nothing
                an_unknown_member_is_refused_and_near_ones_are_named
                an_unknown_barrier_is_reported
                an_outcome_has_at_most_8192_bytes_as_encoded
                a_failure_of_any_size_resolves_its_member
                outcomes_survive_as_they_were_written
                acknowledgements_at_once_send_one_continuation
            }
            batch {
                a_batch_answers_for_each_member
                a_member_twice_in_a_batch_is_a_duplicate_of_the_first
                all_or_nothing_is_all_or_nothing
                an_empty_batch_changes_nothing
                a_batch_for_another_epoch_is_refused
                a_batch_of_thousands_is_applied_whole
            }
            transaction {
                #[needs(Transactions)]
                one_commit_has_it_all
                #[needs(Transactions)]
                what_rolled_back_was_not_acknowledged
                #[needs(Transactions)]
                a_creation_that_rolled_back_never_was
                #[needs(Transactions)]
                a_savepoint_takes_its_acknowledgements_back
                #[needs(Transactions)]
                a_barrier_can_begin_and_end_in_one_transaction
                #[needs(Transactions)]
                one_transaction_can_complete_several_barriers
                #[needs(Transactions)]
                a_refusal_leaves_the_transaction_usable
                #[needs(Transactions)]
                a_transaction_reads_what_it_wrote
            }
            lifetime {
                a_barrier_lives_a_week
                the_last_hour_takes_no_acknowledgement
                an_id_is_free_after_the_week
                an_acknowledgement_for_an_earlier_run_is_refused
                #[needs(Sweeps)]
                a_barrier_outlives_its_unpublished_continuation
                #[needs(Sweeps)]
                the_expired_are_swept_in_pieces
                a_continuation_has_an_id_of_its_own
            }
            deadline {
                a_deadline_closes_with_what_is_missing
                a_deadline_alone_marks_the_barrier_overdue
                a_deadline_after_the_end_does_nothing
                a_deadline_closes_a_list_that_was_never_sealed
                an_internal_task_is_not_trusted
                a_malformed_internal_task_is_quarantined
            }
            policy {
                so_many_resolved_members_are_enough
                so_many_successes_are_enough
                what_cannot_be_reached_ends_unmet
                every_group_has_its_quota
                the_first_failure_ends_it
                #[needs(Transactions)]
                the_first_failure_of_a_transaction_ends_it
                a_batch_that_passes_a_quorum_completes_once
            }
            change {
                a_cancelled_barrier_ends_without_a_continuation
                what_is_complete_cannot_be_cancelled
                a_barrier_without_members_can_always_be_cancelled
                a_growing_list_completes_after_its_seal
                the_last_member_completes_a_sealed_list
                an_empty_list_completes_when_it_is_sealed
                what_is_sealed_cannot_grow
                #[needs(Transactions)]
                growth_is_part_of_its_transaction
                an_excluded_member_is_resolved_as_failed
                growth_stays_within_the_policys_groups
            }
            reopen {
                failed_members_are_pending_again
                chosen_members_are_pending_again
                only_what_has_ended_is_reopened
                missing_members_can_come_after_all
                a_quorum_is_reached_again_after_a_reopening
                an_old_epochs_acknowledgement_is_refused
            }
            nest {
                a_complete_child_acknowledges_itself
                a_childs_failures_are_reported
                a_cancelled_child_resolves_its_parents_member
                a_childs_deadline_resolves_its_parents_member
                an_empty_child_completes_its_parent
                generations_end_one_after_the_other
                a_child_needs_a_parent_that_waits_for_it
                a_child_goes_no_later_than_its_parent
                #[needs(NestedDeadlines)]
                descendants_report_before_a_deadline
            }
            headers {
                every_continuation_has_the_plans_headers
                an_empty_barriers_continuation_has_its_headers
                a_plan_cannot_replace_sendoffs_headers
                the_first_creations_headers_stay
                nested_barriers_share_no_headers
                a_plans_headers_have_at_most_65536_bytes
            }
            order {
                any_order_of_steps_ends_as_the_model_does
            }
            probe {
                #[needs(SqlProbes)]
                a_probe_finds_lost_acknowledgements
                #[needs(SqlProbes)]
                a_probe_can_complete_a_barrier
                #[needs(SqlProbes)]
                a_deadline_asks_the_probe_first
                #[needs(SqlProbes)]
                a_probe_that_finds_everything_spares_the_deadline
                #[needs(SqlProbes)]
                a_broken_probe_does_not_keep_the_deadline
                keys_under_a_prefix_are_acknowledged
                a_deadline_lists_the_keys_first
                an_impossible_probe_is_reported
            }
            read {
                #[needs(HighVolume)]
                pages_are_bounded_and_give_everything
                a_continuation_is_hydrated_only_when_it_is_true
                a_member_is_read_by_its_name
                #[needs(HighVolume)]
                a_hundred_thousand_members_cost_an_acknowledgement_nothing
                why_reports_what_a_barrier_waits_for
                barriers_are_listed_in_pages
            }
            evidence {
                unknown_names_are_kept_with_near_ones
                late_acknowledgements_are_kept
                #[needs(HighVolume)]
                evidence_is_bounded
                #[needs(SqlProbes)]
                a_probe_leaves_no_evidence
            }
        }
    };
}
