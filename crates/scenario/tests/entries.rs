//! Everything that a scenario can draw. An entry lists its names in the manual and the API, for [`crate::coverage`].

use std::fmt::Debug;

pub(crate) trait Entry: Copy + Debug + PartialEq + 'static {
    const ALL: &[Self];
    const PUBLIC_NAMES: &[&str];

    fn label(self) -> &'static str;
}

macro_rules! entries {
    ($($(#[$doc:meta])* $group:ident { $($(#[$note:meta])* $entry:ident $($name:literal)*,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
            pub(crate) enum $group { $($(#[$note])* $entry,)* }

            impl Entry for $group {
                const ALL: &[Self] = &[$(Self::$entry,)*];
                const PUBLIC_NAMES: &[&str] = &[$($($name,)*)*];

                fn label(self) -> &'static str {
                    match self {
                        $(Self::$entry => concat!(stringify!($group), "::", stringify!($entry)),)*
                    }
                }
            }
        )*

        pub(crate) fn labels() -> Vec<&'static str> {
            vec![$($($group::$entry.label(),)*)*]
        }
    };
}

entries! {
    /// A subscriber's option.
    Setting {
        Every,
        Cron,
        PeriodMax "period_max" "periodMaxMs",
        NoTransaction "holds_transaction" "transaction",
        BatchMax "batch_max" "batchMax",
        Concurrency "concurrency",
        Timeout "timeout" "timeoutMs",
        Isolation "isolation",
        AttemptsMax "attempts_max" "attemptsMax",
        BackoffFirst "backoff_first" "backoffFirstMs",
        BackoffMax "backoff_max" "backoffMaxMs",
        Continue "continue_after_give_up" "continueAfterGiveUp",
        Latest "latest",
        Wait "wait" "waitMs",
        OnGiveUp "on_give_up" "on_give_up_with_handler" "onGiveUp",
        DiscardAfter "discard_after" "discardAfterMs",
    }

    /// A property of the whole installation.
    Feature {
        /// The topics that no subscriber takes go to a target.
        Target,
        /// A subscriber is registered, but no worker runs it.
        RetiredSubscriber,
        NoOutcomes,
        /// The second worker makes no ticks.
        WithoutTicks,
        SlowLink,
        ReturnsAtSignal,
        ThrowsAtSignal,
        /// Most calls of a handler set a result, whether or not they then succeed.
        Results,
    }

    /// What happens between a broker and its subscriber.
    Intake {
        Broker "broker",
        /// A producer publishes a message again.
        Duplicate,
        /// The broker forgets all acknowledgements.
        Rewind,
        /// Every worker reads every message, as in a rebalance that never ends.
        SeveralReaders,
        SmallBacklog,
        /// A second subscriber names the same queue, and takes the same topic.
        SharedQueue,
    }

    /// A subscriber's limits and groups, and what they meet.
    Limiting {
        Rate "limit",
        Running,
        RateAndRunning,
        /// Several subscribers name one limit.
        Shared,
        /// A deploy changes a subscriber's limits or groups.
        Changed,
        OnSchedule,
        OnBroker,
        OnLatest,
        OnMember,
        Groups "group_by" "groupBy",
        GroupLimit "group_limit" "groupLimit",
        /// A message lacks the header that names its group.
        NoHeader,
        /// The messages of one key belong to different groups.
        MixedKey,
    }

    /// A property of a message.
    Shape {
        Keyless,
        Delayed,
        /// It has the header of a batch, but is no member.
        Forwarded,
        /// At first, no subscriber takes its topic.
        Unsubscribed,
    }

    /// Heavy traffic, which reaches one of the product's limits on rows or bytes.
    Load {
        /// A key has more messages than a page of an operator's command, or a search of its outcomes.
        OverAPage,
        /// A key has more messages than a fetch, a claim or a write of deliveries.
        OverAWrite,
        /// One write of a broker's records.
        IntakeBytes,
        /// One transaction that several messages share.
        BatchBytes,
        /// What a worker claims ahead.
        BufferBytes,
        /// One write of deliveries, and what an intake keeps in memory.
        WriteBytes,
        /// It is also all that one exchange claims.
        LargestBody,
        /// What a relay keeps in memory.
        WindowBytes,
    }

    /// A property of a batch.
    Plan {
        Empty,
        Single,
        Grows,
        Nests,
        Unsealed,
        Deadline,
        FirstFailure,
        Quorum,
    }

    /// What a handler does.
    Conduct {
        Succeeds "applied" "Applied",
        /// It finds the message in the inbox, as if a commit's reply had been lost.
        FindsDuplicate "Duplicate",
        Slow,
        Hangs,
        Fails "failed" "Failed",
        Rejects "rejected",
        CannotDecode,
        Postpones "postponed",
        Throttles "throttled",
        Unavailable "unavailable",
        Stuck "Stuck",
        Disconnects "disconnected",
        Abandons "Cancelled",
        /// The application dies, and its relay reports that.
        Crashes "Crashed",
        /// The relay dies too.
        KillsWorker,
    }

    /// Which calls of a handler misbehave.
    Extent {
        FirstCall,
        OneKey,
        SomeMessages,
        UntilDeploy,
        Always,
    }

    /// An operator's command, or the application's.
    Command {
        Retry "messages/retry",
        Quarantine "messages/quarantine",
        Discard "messages/discard",
        Cancel "messages/cancel",
        RequeueAll "quarantine/requeue",
        DiscardQuarantined "quarantine/discard",
        PauseSubscriber "pauses",
        PauseTopic,
        PauseKey,
        Resume "pauses/resume",
        RunNow "subscribers/{name}/run",
        Resend "resend",
        RunAgain,
        Remove,
        RemoveAndExcuse,
        Seal,
        Acknowledge,
        Exclude "barriers/{id}/exclude",
        Reopen "barriers/{id}/reopen",
        Reconcile "barriers/{id}/reconcile",
        RetryBatch "barriers/{id}/retry",
        CancelBatch "barriers/{id}/cancel",
        AbortBatch "barriers/{id}/abort",
        Abort,
        AbortAndRollBack,
    }

    /// The state or kind of a message that the application aborts.
    Victim {
        Delayed,
        InOutbox,
        BehindKey,
        Paused,
        Retrying,
        Quarantined,
        Running,
        Ended,
        Unknown,
        Member,
        Tick,
        /// A subscriber has taken it from the broker.
        Record,
        /// Its subscriber has `latest`.
        Update,
    }

    /// What happens only if several entries meet at the right moment.
    Effect {
        ResultInTransaction,
        ResultWithoutTransaction,
        SuccessAfterAbort,
        FailureAfterAbort,
        Expiry,
    }

    /// What happens to the installation.
    Fault {
        Kill,
        Freeze,
        Outage,
        LostReplies,
        TargetOutage,
        Restart,
        NewOptions,
        NewTopics,
        /// No worker runs for two days. On a database, it is two seconds.
        DaysPass,
        /// A database's clock can be set only in virtual time.
        ClockSetBack,
    }
}
