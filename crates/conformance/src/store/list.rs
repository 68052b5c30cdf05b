//! The list of cases, and the macro that generates a test for each.

use crate::cases::check;

/// The number of cases in the suite. A case that is written but not listed fails every store's
/// run.
pub const CASES: usize = 207;

/// The source files, used to count the cases written.
const SOURCES: [&str; 25] = [
    include_str!("action.rs"),
    include_str!("send.rs"),
    include_str!("survive.rs"),
    include_str!("fetch.rs"),
    include_str!("bound.rs"),
    include_str!("browse.rs"),
    include_str!("quick_fetch.rs"),
    include_str!("wait.rs"),
    include_str!("roots.rs"),
    include_str!("lease.rs"),
    include_str!("settle.rs"),
    include_str!("hold.rs"),
    include_str!("stream.rs"),
    include_str!("policy.rs"),
    include_str!("relay.rs"),
    include_str!("fence.rs"),
    include_str!("backlog.rs"),
    include_str!("claim.rs"),
    include_str!("claim_pause.rs"),
    include_str!("admin.rs"),
    include_str!("repair.rs"),
    include_str!("retention.rs"),
    include_str!("schema.rs"),
    include_str!("pause.rs"),
    include_str!("route.rs"),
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
macro_rules! store_suite {
    ($subject:ident $(, without: [$($missing:ident),* $(,)?])?) => {
        $crate::__suite_tests! { store check_the_list $subject [$($($missing)*)?]
            send {
                a_committed_message_is_found
                #[needs(Transactions)]
                an_uncommitted_message_is_not_found
                #[needs(Transactions)]
                a_rolled_back_message_is_not_found
                #[needs(Transactions)]
                a_dropped_transaction_is_a_rollback
                #[needs(Transactions)]
                a_savepoint_rollback_undoes_only_its_own_sends
                #[needs(Transactions)]
                messages_of_one_transaction_keep_their_order
                a_second_send_of_a_pair_is_refused
                a_second_send_is_refused_after_the_publish_too
                a_pair_twice_in_one_command_is_refused
                two_sources_may_use_the_same_id
                one_pair_sent_at_once_is_one_message
                an_admin_send_is_all_or_none
                a_send_takes_none_or_thousands
                #[needs(Transactions)]
                a_pair_of_a_running_transaction_is_decided_by_its_end
                #[needs(Transactions)]
                a_running_transaction_and_a_relay_do_not_disturb_each_other
            }
            survive {
                bodies_survive_byte_for_byte
                headers_survive
                names_survive
                due_times_survive_to_the_microsecond
                #[needs(PlainInserts)]
                a_name_over_its_limit_is_refused_by_the_store
                #[needs(PlainInserts)]
                a_plain_insert_is_complete
                a_message_takes_the_lane_of_its_key
            }
            fetch {
                ready_rows_come_in_seq_order
                a_fetch_returns_rows_after_the_lane_cursor
                known_rows_are_left_out
                a_fetch_changes_nothing
                a_fetch_reads_its_own_lanes_only
                a_fetch_reads_the_requested_kinds
                #[needs(Transactions, Watermarks)]
                a_late_commit_with_a_lower_seq_is_found
                #[needs(Transactions)]
                a_seq_drawn_long_before_its_insert_is_found
                #[needs(Watermarks)]
                horizons_tell_when_a_floor_may_move
                an_undecodable_row_is_reported_and_blocks_nothing
            }
            browse {
                browsing_is_paged_and_bounded
                #[needs(Pauses, StoredHolds)]
                messages_are_listed_and_counted_by_state
                #[needs(Pauses, StoredHolds)]
                details_say_what_a_message_waits_for
                #[needs(HighVolume)]
                a_failing_message_is_found_among_delayed_ones
                #[needs(Pauses, StoredHolds)]
                retrying_and_overdue_messages_do_not_lower_the_delayed_count
                #[needs(Retention)]
                retained_messages_are_searched_newest_first
                #[needs(Retention)]
                relays_are_listed_with_their_version_and_target
            }
            bound {
                a_fetch_is_bounded_in_rows
                a_fetch_is_bounded_in_rows_per_lane
                a_fetch_is_bounded_in_bytes
                the_first_row_is_given_whatever_it_weighs
                a_fetch_omits_nothing_from_complete_lanes
            }
            quick_fetch {
                #[needs(StoredHolds)]
                a_quick_fetch_returns_the_same_ready_rows
                a_quick_fetch_respects_the_fetch_limits
            }
            wait {
                a_message_is_not_given_before_its_due_time
                waiting_rows_come_in_the_order_of_their_time
                a_row_reports_its_attempts_and_that_it_blocks
                a_row_sent_behind_a_retrying_one_is_blocked
                a_row_sent_behind_a_quarantined_one_is_blocked
                a_row_with_a_lower_seq_than_the_blocker_is_not_blocked
                #[needs(StoredHolds)]
                a_row_that_falls_due_is_blocked_by_any_blocker
                a_retrying_row_is_blocked_by_an_earlier_blocker
                rows_without_a_key_block_nobody
                waiting_rows_do_not_fill_a_fetch
                held_rows_do_not_fill_a_fetch
            }
            roots {
                #[needs(FairFetch)]
                of_each_root_the_first_ready_rows_are_given
                #[needs(FairFetch)]
                of_each_root_the_first_waiting_rows_are_given
                #[needs(FairFetch)]
                known_rows_and_bytes_use_up_a_roots_share
                #[needs(FairFetch)]
                repeated_fetches_return_each_roots_rows_in_order
                #[needs(FairFetch)]
                what_falls_due_joins_behind_what_its_root_sent_before
                #[needs(FairFetch)]
                a_retry_waits_only_for_earlier_rows_of_its_root
            }
            lease {
                the_only_relay_gets_every_lane
                lanes_are_shared_when_a_relay_joins
                a_lapsed_lease_is_taken_over_under_the_next_epoch
                a_renewal_keeps_the_epoch
                a_renewal_prolongs_the_lease
                a_lapsed_lease_that_nobody_took_is_renewed_under_its_epoch
                a_lease_that_another_took_is_not_renewed
                a_late_release_or_floor_changes_nothing
                a_released_lane_is_free_at_once
                #[needs(Watermarks)]
                floors_are_handed_on
                a_relay_that_leaves_keeps_what_is_in_flight_until_it_lapses
                a_relay_that_asks_for_nothing_takes_nothing
                a_lost_answer_loses_no_lane
                several_relays_rebalance
                relays_that_ask_at_once_get_different_lanes
            }
            settle {
                a_published_message_is_deleted_and_counted_once
                a_result_for_a_reused_seq_deletes_nothing
                one_settlement_takes_results_of_every_kind
                a_settlement_takes_none_or_a_thousand
                a_result_for_a_deleted_row_is_harmless
                a_retry_comes_back_at_its_time_and_not_before
                a_retry_of_a_row_with_a_due_time_waits_for_the_retry
                attempts_are_counted_where_they_are_the_messages_own
                the_last_error_is_kept_with_the_message
                a_message_is_quarantined_with_its_reason
                a_retrying_message_can_go_to_quarantine
            }
            stream {
                #[needs(StoredHolds)]
                held_rows_are_read_in_place_within_their_limits
                #[needs(StoredHolds)]
                publishing_held_rows_keeps_a_blocker_until_the_last_releases
                #[needs(StoredHolds)]
                a_held_row_that_fails_keeps_its_retry_time
                #[needs(StoredHolds)]
                a_busy_key_does_not_starve_the_keys_of_its_lane
            }
            hold {
                a_failing_message_holds_its_followers_until_it_is_published
                a_message_that_fails_again_still_holds
                a_follower_sent_later_is_held_and_released
                a_new_owner_keeps_the_followers_held
                a_held_message_waits_for_every_blocker_before_it
                a_message_is_not_held_behind_nothing
                one_settlement_can_hold_and_release_a_key
                one_settlement_can_publish_a_message_and_hold_behind_the_next
                #[needs(StoredHolds)]
                a_lease_releases_held_messages_without_a_blocker
                #[needs(Watermarks, StoredHolds)]
                a_release_pulls_the_floor_down
                a_held_message_that_has_failed_does_not_wait_for_itself
                a_message_that_falls_due_is_held_and_released
            }
            policy {
                a_failing_message_can_hold_nobody
                a_quarantined_message_can_hold_nobody
                what_was_held_goes_on_when_its_blocker_stops_holding
                a_message_begins_to_hold_when_it_fails_under_another_policy
                a_requeued_message_can_stop_holding
                one_settlement_takes_failures_that_hold_and_that_do_not
                a_total_order_fetch_is_in_seq_order
                a_total_order_fetch_stops_at_a_blocker
                a_total_order_fetch_skips_non_blocking_failures
                all_lanes_are_given_to_one_relay_or_none
                the_messages_that_others_wait_for_are_named
            }
            relay {
                under_all_everything_leaves_in_order_and_a_second_relay_stands_by
                under_none_a_failing_message_stands_in_nobodys_way
                what_one_policy_left_the_next_one_goes_on_with
                a_target_that_is_unreachable_uses_up_nobodys_attempts
                a_target_that_asks_to_wait_is_waited_for
                what_can_never_be_taken_goes_to_quarantine_at_once
                a_message_of_unknown_outcome_keeps_its_lane
            }
            fence {
                a_late_result_is_fenced
                a_late_publish_is_recorded_and_reported
                a_late_publish_lets_nobody_pass
                a_batch_is_fenced_row_by_row
                another_relays_result_is_fenced
                a_result_after_the_release_is_fenced
                a_lapsed_lease_that_nobody_took_still_settles
                a_take_over_fences_settlements_that_run_at_the_same_time
                a_publish_that_two_relays_record_at_once_counts_once
            }
            claim {
                #[needs(RowLocks)]
                a_claim_gives_the_oldest_rows_that_may_go_within_its_bounds
                #[needs(RowLocks)]
                claimed_rows_are_nobody_elses_until_the_claim_ends
                #[needs(RowLocks)]
                relays_that_claim_at_once_get_different_rows
                #[needs(RowLocks)]
                one_mark_takes_results_of_every_kind
                #[needs(RowLocks)]
                a_claim_that_has_lasted_too_long_is_over
                #[needs(RowLocks)]
                nothing_is_claimed_while_lanes_are_leased
                #[needs(RowLocks)]
                no_lane_is_leased_while_rows_are_claimed
                #[needs(RowLocks)]
                what_was_held_is_claimed_in_order_and_what_is_left_goes_on
                #[needs(RowLocks)]
                an_undecodable_row_can_be_claimed_and_quarantined
                #[needs(RowLocks)]
                rows_held_behind_a_quarantined_row_are_released
                #[needs(RowLocks, Retention)]
                rows_marked_as_published_are_retained_if_enabled
            }
            claim_pause {
                #[needs(RowLocks, Pauses)]
                what_is_paused_is_not_claimed
                #[needs(RowLocks, Pauses)]
                the_low_watermark_stays_below_paused_and_uncommitted_rows
                #[needs(RowLocks, Pauses)]
                no_pause_blocks_an_internal_task
            }
            admin {
                an_empty_outbox_counts_nothing
                a_message_is_counted_and_found_wherever_it_is
                a_found_message_has_its_full_status
                the_oldest_due_message_has_an_age
                an_id_is_found_by_its_source
                the_published_count_is_kept
                the_quarantine_is_read_in_pages
                an_undecodable_row_can_be_shown_and_discarded
            }
            backlog {
                the_backlog_matches_the_admin_stats
                a_backlog_is_counted_no_further_than_it_is_asked_to_be
                a_backlog_is_as_old_as_its_oldest_due_message
                a_row_reports_how_long_it_has_been_due
            }
            action {
                #[needs(Actions, Pauses, PlainInserts, StoredHolds)]
                each_action_applies_to_each_state
                an_action_reaches_the_quarantine_on_every_store
                #[needs(Actions, StoredHolds)]
                a_leased_message_is_in_flight_until_it_is_handed_over
                #[needs(Actions, RowLocks)]
                in_total_order_no_claim_passes_a_requested_message
                #[needs(Actions)]
                a_requeue_undoes_an_operators_quarantine
                #[needs(Actions)]
                a_requeue_keeps_the_order_after_the_clock_is_set_back
                #[needs(Actions, Pauses, PlainInserts, Transactions)]
                a_sender_cancels_in_its_transaction
                #[needs(Actions)]
                the_latest_failures_are_kept
            }
            repair {
                a_requeue_keeps_the_order_of_the_key
                a_requeued_message_that_fails_again_holds_again
                a_requeued_message_is_found_below_the_floor
                a_discard_releases_the_followers
                a_repair_affects_only_the_selected_messages
            }
            retention {
                #[needs(Retention)]
                retention_is_off_by_default
                #[needs(Retention)]
                a_time_that_is_out_of_range_is_refused
                #[needs(Retention)]
                a_published_message_is_retained_in_full
                #[needs(Retention)]
                a_discarded_message_is_not_retained
                #[needs(Retention)]
                a_publish_recorded_by_two_relays_is_retained_once
                #[needs(Retention)]
                retained_messages_are_resent_unchanged
                #[needs(Retention)]
                what_waits_already_is_not_sent_again
                #[needs(Retention)]
                a_resent_message_joins_the_order_of_its_key
                #[needs(Retention)]
                a_resend_selects_by_its_filters
                #[needs(Retention)]
                a_stopped_resend_resumes_after_its_cursor
                #[needs(Tail, Retention)]
                recent_messages_are_listed
            }
            pause {
                #[needs(Pauses)]
                parked_rows_are_not_fetched_and_resume_in_order
                #[needs(Pauses)]
                each_row_of_a_settlement_holds_by_its_own_result
                #[needs(Pauses)]
                nothing_comes_back_before_its_pause_has_ended
                #[needs(Pauses)]
                a_target_resumes_rows_up_to_its_capacity
                #[needs(Pauses)]
                another_relay_brings_nothing_back
                #[needs(Pauses)]
                pauses_are_kept_and_counted
                #[needs(Pauses)]
                a_late_parking_is_fenced_and_a_late_publish_is_not
                #[needs(Pauses)]
                another_result_unparks_a_parked_row
                #[needs(Pauses)]
                parked_rows_fill_no_fetch_and_resume_in_bounded_steps
            }
            route {
                a_target_that_is_down_holds_up_nobody_else
                a_target_that_is_slow_holds_up_nobody_else
                a_target_that_throttles_holds_up_nobody_else
                a_message_that_no_route_takes_is_quarantined
                what_fails_has_the_policy_of_its_target
                a_key_keeps_its_order_across_targets
                #[needs(Pauses)]
                pauses_of_each_kind_reach_every_relay
                #[needs(Pauses)]
                a_paused_backlog_holds_up_nothing_and_comes_back_whole
            }
            schema {
                a_store_without_a_schema_says_so
                a_migration_is_safe_twice
                a_migration_is_safe_at_once
                #[needs(SchemaVersions)]
                a_newer_schema_is_refused_and_not_touched
                #[needs(SchemaVersions)]
                a_newer_schema_that_only_added_is_used
                #[needs(Sweeps)]
                pairs_are_swept_after_their_horizon
                #[needs(Sweeps)]
                a_pair_whose_message_is_there_is_not_swept
                #[needs(Sweeps)]
                a_sweep_is_bounded_and_reaches_everything
            }
        }
    };
}
