//! Hidden aliases for released names.

/// Declares a module's aliases in that module, so that their paths do not change.
macro_rules! aliases {
    (store) => {
        #[doc(hidden)]
        pub use self::{
            ClaimResult as MarkVerdict, ExternalColumn as ForeignColumn, ExternalRow as ForeignRow,
            FetchRequest as Look, FetchResult as Sight, LaneCursor as LaneLook,
            MessageStatus as Standing, OutboxAdmin as OutboxDesk, PauseAdmin as PauseDesk,
            PauseFilter as KeptBack, PauseStatus as PauseStanding, PublishResult as Verdict,
            RepairResult as Mended, ResumeRequest as Tend, ResumeResult as Tended,
            RetainedCursor as KeptMark, RetainedMessage as KeptMessage, RetainedQuery as KeptLook,
            RetentionAdmin as KeptDesk, TailAdmin as TailDesk, TargetCapacity as TargetRoom,
        };
    };
    (barrier) => {
        #[doc(hidden)]
        pub use self::{
            BarrierAdmin as BarrierDesk, InternalTask as Errand, MemberCounts as Tally,
            TaskKind as ErrandAct, run_task as attend,
        };
    };
    (plain) => {
        #[doc(hidden)]
        pub use self::{BarrierCounts as Tallies, GroupCounts as GroupTally, repair as mend};
    };
    (consumer) => {
        #[doc(hidden)]
        pub use self::ConsumerCounters as ConsumerTally;
    };
    (inbox) => {
        #[doc(hidden)]
        pub use self::{
            ClaimAdmin as ClaimDesk, DeliveryQuery as DeliveryLook, InboxAdmin as InboxDesk,
            QuarantineEntry as SetAside,
        };
    };
    (memory) => {
        #[doc(hidden)]
        pub use self::MemoryCounters as MemoryTally;
    };
    (publisher) => {
        #[doc(hidden)]
        pub use self::PublishBatch as HandOver;
    };
    (relay) => {
        #[doc(hidden)]
        pub use self::RelayCounters as Tally;
    };
    (step) => {
        #[doc(hidden)]
        pub use self::{BarrierOperation as BarrierAct, BarrierSnapshot as Standing};
    };
}

pub(crate) use aliases;
