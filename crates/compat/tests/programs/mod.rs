//! Frozen user code, written against 0.1.0 and, in `added_in_*`, against later releases.
//!
//! Struct literals and patterns name every field, matches have no wildcard, and trait
//! implementations have only the required methods. A breaking addition then fails to compile.

mod added_in_0_1_1;
mod added_in_0_1_2;
mod added_in_0_1_3;
mod added_in_0_1_4;
mod added_in_0_1_5;
mod added_in_0_1_6;
mod admin_traits;
mod own_backends;
mod settings;

#[expect(unused_imports, reason = "the import alone shows that these names are exported")]
use sendoff::{
    Consumer, EmitError, Emitting, Engine, EnvelopeSql, EnvelopeTransaction, EnvelopeValue,
    EnvelopesIn, Error, ErrorKind, Headers, Inbox, Layout, Limits, Mapping, Message, Outbox,
    PublishError, Publisher, Relay, Result, Sharing, StatusWords, TableDesk, TableId, TableLook,
    TableRow, Target, TargetOptions, TimedClaim, Wake, amazon, babelqueue, barrier, consumer,
    dynamodb, error, event, file, inbox, json, lane, memory, message, nats, outbox, postgres,
    publisher, reactor, relay, script, sqlite, sqs, step, store, time, webhook,
};
