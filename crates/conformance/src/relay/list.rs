//! The list of cases, and the macro that generates a test for each.

use crate::cases::check;

/// The number of cases in the suite. A case that is written but not listed fails every store's
/// run.
pub const CASES: usize = 29;

/// The source files, used to count the cases written.
const SOURCES: [&str; 6] = [
    include_str!("action.rs"),
    include_str!("time.rs"),
    include_str!("drain.rs"),
    include_str!("gate.rs"),
    include_str!("report.rs"),
    include_str!("modes.rs"),
];

/// Checks a generated list of cases against the committed count and the source files.
pub fn check_the_list(listed: &[&str]) {
    check(listed, CASES, &SOURCES);
}

/// Generates one test per case for an [`OutboxSubject`](crate::OutboxSubject) in scope.
///
/// Call it in a module of its own. Add `without: [..]` to name each missing
/// [`Capability`](crate::Capability).
#[macro_export]
macro_rules! relay_suite {
    ($subject:ident $(, without: [$($missing:ident),* $(,)?])?) => {
        $crate::__suite_tests! { relay check_the_list $subject [$($($missing)*)?]
            time {
                a_hung_handler_is_ended_at_its_timeout_and_its_row_is_tried_again
                #[needs(RowLocks)]
                a_handler_that_ignores_its_deadline_has_its_row_rolled_back
                what_is_in_flight_at_a_stop_is_settled
                a_handler_that_outlasts_the_stop_is_cancelled
            }
            drain {
                without_a_drain_nothing_is_claimed_after_a_stop
                a_drain_publishes_what_was_committed_meanwhile_and_ends_when_nothing_is_left
                a_drain_ends_when_a_row_fails
                a_drain_bounds_claims_only
                #[needs(Sweeps)]
                a_short_lived_relay_sweeps_too
            }
            gate {
                nothing_is_claimed_in_flight_or_unsettled_while_somebody_holds_the_gate
                a_wait_for_the_gate_that_the_stop_ends_claims_and_reports_nothing
                a_drain_that_waits_for_the_gate_claims_and_reports_nothing
                a_gate_that_fails_is_reported_and_leaves_the_relay_ready
                a_gate_that_cannot_tell_who_waits_is_given_back_all_the_same
            }
            report {
                a_permanent_failure_is_quarantined_and_reported_with_its_cause_and_the_rest_goes_on
                a_transient_failure_is_reported_each_time_and_never_quarantines
                a_row_that_does_not_decode_is_quarantined_without_a_call
                ready_means_that_it_receives_and_speaks_for_the_database_only
            }
            modes {
                a_closure_takes_the_place_of_a_publisher
                #[needs(RowLocks)]
                one_relay_with_row_locks_publishes_in_seq_order_and_a_failure_holds_the_rest_back
                #[needs(RowLocks)]
                several_relays_with_row_locks_share_the_rows
                #[needs(RowLocks, Pauses)]
                under_row_locks_what_is_paused_stays_and_goes_when_its_pause_has_ended
                #[needs(RowLocks)]
                a_relay_with_row_locks_runs_until_the_store_itself_counts_nothing_left
                #[needs(RowLocks)]
                a_relay_with_lanes_and_one_with_row_locks_never_publish_the_same_row
                #[needs(FairFetch)]
                a_busy_root_does_not_starve_another
                what_falls_due_does_not_wait_for_the_backlog_of_other_lanes
            }
            action {
                #[needs(Actions)]
                a_message_that_keeps_failing_is_removed_and_its_key_continues
                #[needs(Actions)]
                a_message_that_is_being_published_is_reported_as_in_flight
                #[needs(Actions)]
                a_retry_ends_the_wait_and_a_rejection_counts_as_an_attempt
            }
        }
    };
}
