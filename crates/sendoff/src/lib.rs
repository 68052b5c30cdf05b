//! Transactional outbox, relay, inbox and barriers: messaging as durable as your database.
//!
//! A service that commits to its database and then publishes to a broker can crash in between. With
//! Sendoff, the message is a row in your own transaction. A [`Relay`] publishes committed rows and
//! deletes them once the broker has confirmed them. On the receiving side, the [`Inbox`] and
//! [`Consumer`] apply each message's effects once, and [`barrier`] waits for a set of
//! acknowledgements.
//!
//! # Send
//!
//! You open and commit the transaction; [`Outbox::send`] adds one statement. Sending without a
//! transaction does not compile.
//!
#![cfg_attr(feature = "sqlite", doc = "```")]
#![cfg_attr(not(feature = "sqlite"), doc = "```ignore")]
//! use sendoff::sqlite::{SqliteOptions, SqliteStore};
//! use sendoff::store::OutboxAdmin;
//! use sendoff::{Outbox, Relay};
//! # use std::sync::Arc;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("shop.db");
//! let store = SqliteStore::open(&path, SqliteOptions { create: true, ..Default::default() })?;
//! store.migrate().await?;
//!
//! let mut connection = rusqlite::Connection::open(&path)?;
//! connection.execute_batch("CREATE TABLE orders (item TEXT)")?;
//! let outbox = Outbox::new("shop");
//!
//! let transaction = connection.transaction()?;
//! transaction.execute("INSERT INTO orders VALUES ('a tent')", [])?;
//! let placed = outbox.message("orders.placed").key("customer-7").body("a tent").build()?;
//! outbox.send_blocking(&transaction, &placed)?;
//! transaction.commit()?; // dropping it would discard both the order and the message
//!
//! // The relay runs in this process, in another one, or as `sendoff relay`.
//! let publisher = Arc::new(sendoff::memory::MemoryPublisher::new());
//! let store = Arc::new(store);
//! let relay = Relay::builder(store.clone(), publisher).build()?;
//! let once = relay.run_once(store, std::future::pending()).await?;
//! assert_eq!(once.tally.settled, 1);
//! # Ok(()) }
//! ```
//!
//! # Choose a relay
//!
//! | Use | When |
//! | --- | --- |
//! | [`Relay`] | By default. It publishes Sendoff's outbox concurrently, in order per key |
//! | [`relay::Receiver`] | The same, but a closure in your process handles the messages |
//! | [`Worker`] | To run subscribers in your process, as a job queue does, with their writes applied once |
//! | [`relay::RowLockRelay`] | To poll an [`external`] table, continuously or until it is drained. It locks rows while it publishes them |
//! | `babelqueue::outbox::OutboxRelay` | To keep code that uses BabelQueue's outbox and transport interfaces |
//!
//! # Guarantees
//!
//! A message exists if and only if its transaction committed. It is delivered at least once, always
//! with the same id, and messages with the same key are first delivered in send order.
//! `docs/guide/guarantees.md` lists every guarantee and its limits.
//!
//! # Features
//!
//! None is on by default.
//!
//! | Feature | Adds |
//! | --- | --- |
//! | `postgres`, `mysql`, `sqlite` | That store, and sending with tokio-postgres, mysql_async or rusqlite |
//! | `sqlx-0_9-postgres`, `sqlx-0_9-mysql`, `sqlx-0_9-sqlite` | That store, and sending with sqlx |
//! | `deadpool-postgres-0_14`, `diesel-async-0_9`, `sea-orm-2` | Sending with that driver |
//! | `kafka`, `nats`, `rabbitmq`, `redis`, `sqs`, `webhook`, `file` | That target |
//! | `msk` | Kafka with IAM, for Amazon MSK |
//! | `formats` | BabelQueue, CloudEvents and Debezium formats |
//! | `dynamodb` | A store on DynamoDB |
//! | `amazon` | AWS region, endpoint and credentials |
//! | `server` | The HTTP API, console, health checks and metrics as an axum router |
//! | `opentelemetry` | Trace propagation from the sender to the publish |
//!
//! To add your own target or store, see [`backend`].

pub use sendoff_brokers::target_drivers;
pub use sendoff_core::{
    Consumer, Error, ErrorKind, Headers, Inbox, Limits, Message, Outbox, PublishError, Publisher,
    Relay, Result, Wake, Worker,
};
pub use sendoff_stores::store_drivers;

/// Open stores and targets by URL, or add your own.
///
/// A target implements [`crate::Publisher`], and a [`TargetDriver`](backend::TargetDriver) gives it a URL scheme. A source of
/// rows implements [`ClaimStore`](backend::ClaimStore), and a broker to read from [`crate::consumer::Subscription`].
pub mod backend {
    pub use sendoff_brokers::{Subscriber, TargetDriver, target_drivers};
    pub use sendoff_core::backend::{Driver, Options, Registry, Setting, SettingKind, Store};
    pub use sendoff_core::lane::Lane;
    pub use sendoff_core::store::{
        ActionRequest, Age, AgeFrom, Backlog, ClaimRequest, ClaimResult, ClaimStore, Claimed,
        ClaimedRow, Content, Excluded, Mark, Marked, ProgressCheck, PublishFailure, Refused,
        RelayId,
    };
    pub use sendoff_stores::store_drivers;

    /// What a [`crate::Publisher`] takes and returns.
    pub mod publisher {
        pub use sendoff_core::publisher::{
            Answers, Permanent, PublishBatch, PublishClass, PublishError, Publisher,
            PublisherLimits, QueueDelay, RunLimits, RunResult, is_permanent, permanent,
        };
    }
}

/// Wait for named acknowledgements, and continue once. Start with [`Barriers`](barrier::Barriers).
pub mod barrier {
    pub use sendoff_core::barrier::{
        Ack, AckBatch, Acked, AckedBatch, Answer, BarrierAdmin, BarrierId, BarrierResult,
        BarrierState, BarrierTransaction, Barriers, BlockingBarrierTransaction, Change, Changed,
        Continuation, Counting, Created, Evidence, EvidenceKind, Failed, Json, KeyPages, KeySource,
        Member, MemberAnswer, MemberCounts, MemberName, MemberOutcome, OnDeadline, Outcome,
        Outcomes, Page, Parent, Plan, PlanBuilder, Policy, Probe, Quota, Reason, Refusal,
        RefusalCode, Status, Wanted, Which, Why, Winner,
    };
}

/// Apply a broker's messages once. A [`Consumer`] reads a [`Subscription`](consumer::Subscription), and runs a [`Step`](consumer::Step) for each message.
pub mod consumer {
    pub use sendoff_core::consumer::{
        BrokerBacklog, Consumer, ConsumerCounters, ConsumerProgress, ConsumerReadiness,
        ConsumerSettings, ConsumerStatus, Delivery, DeliveryClaim, DeliveryContent, Feed,
        FeedSubscription, Fetched, Handled, HandlerError, Handling, Isolation, KeyOrder,
        Outstanding, Receipt, Step, StepError, Subscription,
    };
}

/// Errors, and whether to retry after one.
pub mod error {
    pub use sendoff_core::error::{Error, ErrorKind, Result, Retry};
}

/// Relay an outbox table that Sendoff does not own.
///
/// A [`Layout`](external::Layout) describes the table, an [`Engine`](external::Engine) reads and marks its rows, and a
/// [`RowLockRelay`](crate::relay::RowLockRelay) publishes them.
pub mod external {
    pub use sendoff_core::store::{
        Cell, ColumnKind, EnvelopeRecord, EnvelopeStore, ExternalColumn, ExternalRow, MessageRows,
        ReadRow, TableColumn, Unreadable,
    };
    pub use sendoff_stores::{
        EmitError, Emitting, Engine, EnvelopeSql, EnvelopeTransaction, EnvelopeValue, EnvelopesIn,
        Layout, Mapping, PreviewRow, Rules, Sharing, StatusWords, TimeFormat,
    };
}

/// Record a received message in your own transaction, so that its writes are applied once. Start with [`Inbox`].
pub mod inbox {
    pub use sendoff_core::inbox::{
        BlockingInboxTransaction, Claim, ClaimAdmin, ClaimingSet, ConsumerName, DeliveryQuery,
        Inbox, InboxAdmin, InboxTransaction, QuarantinedDelivery, SeenSet, WhichDelivery,
    };
}

/// A publisher for tests, which keeps its messages in memory and can fail on demand.
pub mod memory {
    pub use sendoff_core::memory::{Act, Delivery, MemoryCounters, MemoryPublisher, On};
}

/// Messages, their headers and their limits.
pub mod message {
    pub use sendoff_core::message::{
        BrokerRecord, Headers, Limits, Message, MessageBuilder, TopicPattern,
    };
}

/// Send, cancel and abort messages in your own transaction. The traits are implemented for each driver's transactions.
pub mod outbox {
    pub use sendoff_core::outbox::{
        Abort, BlockingAbort, BlockingCancel, BlockingTransaction, Cancel, Outbox, Transaction,
        Wake,
    };
}

/// Publish committed messages. A [`Relay`] leases lanes, and a [`RowLockRelay`](relay::RowLockRelay) locks rows.
pub mod relay {
    pub use sendoff_core::relay::{
        Alert, AlertSettings, Backoff, Distribution, Gate, GateExclusive, GateHold, Hold, Once,
        OnceEnd, Override, Policy, PolicyChange, Progress, Readiness, Receiver, Relay,
        RelayBuilder, RelayCounters, RelayGate, RelaySettings, Report, ReportHook, Routes,
        RoutesBuilder, RowLockBuilder, RowLockRelay, RowLockSettings, Timings,
    };
}

/// When a worker runs a scheduled handler, and what the handler gets.
pub mod schedule {
    pub use sendoff_core::schedule::{Schedule, Tick};
}

/// Migrate an outbox, count its messages and repair its quarantine. Every store implements [`OutboxAdmin`](store::OutboxAdmin).
pub mod store {
    pub use sendoff_core::store::{
        Finding, Grade, LockHolder, MessageStatus, OutboxAdmin, Place, QuarantineReason,
        QuarantinedMessage, RepairResult, Schema, SchemaState, Stall, StallCause, Stats, Which,
    };
}

/// Points in time, and a clock that tests can replace.
pub mod time {
    pub use sendoff_core::time::{Clock, Timestamp};
}

/// Run your own handlers on the outbox's messages, and track those messages. Start with [`Worker`] and [`Subscriber`](worker::Subscriber).
pub mod worker {
    pub use sendoff_core::worker::{
        Completion, Delivery, DeliveryDetails, DeliveryStatus, GiveUp, Handler, HandlingCounts,
        HandlingDetails, HandlingFilter, HandlingPage, HandlingState, HandlingStatus, Isolation,
        Limit, Outcome, Subscriber, Worker, WorkerBuilder, count_messages, has_work, in_context,
        list_messages, message_details, message_status, run_tick,
    };
}

/// Feature `amazon`: the region, endpoint and credentials for AWS.
#[cfg(feature = "amazon")]
pub mod amazon {
    pub use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
}

/// Feature `formats`: turns rows into the records of Debezium's outbox event router.
#[cfg(feature = "formats")]
pub mod debezium {
    pub use sendoff_formats::debezium::EventRouter;
}

/// Feature `file`: writes JSON lines to a file or to standard output.
#[cfg(feature = "file")]
pub mod file {
    pub use sendoff_brokers::file::{FilePublisher, StdoutPublisher};
}

/// Feature `nats`: publishes to NATS JetStream, and reads from it.
#[cfg(feature = "nats")]
pub mod nats {
    pub use sendoff_brokers::nats::{
        NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions, read_delivery,
    };
}

/// Feature `server`: the HTTP API, console, health checks and metrics as an axum router. Start with [`Api`](server::Api).
#[cfg(feature = "server")]
pub mod server {
    pub use sendoff_server::{Admin, Api, Monitor, RelayHandle, Signer, Token};
}

/// Feature `webhook`: posts messages with the headers of Standard Webhooks, and verifies such requests.
#[cfg(feature = "webhook")]
pub mod webhook {
    pub use sendoff_brokers::webhook::{
        Private, Redirects, WebhookExtras, WebhookOptions, WebhookPublisher, WebhookSecret,
        read_delivery,
    };
}

/// Re-exports modules that offer nothing but API, and names the feature that each needs in its summary.
macro_rules! optional {
    ($($feature:literal => $($module:ident)::+;)*) => {$(
        #[cfg(feature = $feature)]
        #[doc = concat!("Feature `", $feature, "`:")]
        #[doc(inline)]
        pub use $($module)::+;
    )*};
}

optional! {
    "dynamodb" => sendoff_stores::dynamodb;
    "mysql" => sendoff_stores::mysql;
    "postgres" => sendoff_stores::postgres;
    "sqlite" => sendoff_stores::sqlite;

    "kafka" => sendoff_brokers::kafka;
    "rabbitmq" => sendoff_brokers::rabbitmq;
    "redis" => sendoff_brokers::redis;
    "sqs" => sendoff_brokers::sqs;

    "formats" => sendoff_formats::babelqueue;
    "formats" => sendoff_formats::event;
    "formats" => sendoff_formats::json;
}
