//! Handles one message of a tenant: runs a script, writes an object or sends a request.
//!
//! A message is settled once its script's step commits. If the script fails, the relay retries
//! with backoff, and quarantines the message with the script's error after the last attempt.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use sendoff_core::{Message, PublishError, Wake};

use super::delivery::{DEFAULT, Delivery, handled};
use super::last::Receipts;
use super::library::{Library, ROUTER};
use super::outages::Outages;
use super::requests::Requests;
use super::seen::{self, Seen};
use super::stats::TenantStats;
use super::watch::Uploads;
use crate::answer::Answer;
use crate::event::Event;
use crate::failure::{Code, ScriptError};
use crate::run::{Call, Failed, Ran, Runner};
use crate::tenant::Tenant;
use crate::topic::{self, Kind};
use crate::turns::Turns;
use crate::vm::{Entry, Program};

fn without_values<T>(
    mut result: Result<T, Failed>,
    message: Option<&Message>,
) -> Result<T, Failed> {
    if let (Err(failed), Some(message)) = (&mut result, message) {
        failed.error.remove_values_of(message.body());
    }
    result
}

/// One tenant's message handler.
pub(super) struct Handler {
    pub(super) tenant: Arc<Tenant>,
    /// The buckets that are watched for new objects.
    pub(super) watched: BTreeMap<String, Uploads>,
    pub(super) library: Library,
    pub(super) runner: Runner,
    pub(super) stats: Mutex<TenantStats>,
    pub(super) turns: Turns,
    /// Bounds the turns taken by events that have failed before.
    pub(super) retries: tokio::sync::Semaphore,
    pub(super) outages: Outages,
    pub(super) seen: Arc<Seen>,
    pub(super) receipts: Receipts,
    pub(super) requests: Requests,
    /// Wakes the host's relay.
    pub(super) wake: Wake,
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").field("tenant", &self.tenant.name()).finish_non_exhaustive()
    }
}

impl Handler {
    /// Handles a message.
    pub(super) async fn handle(&self, message: &Message) -> Result<(), PublishError> {
        let (_, kind) = topic::kind(message);
        match kind {
            Kind::Script(_) | Kind::Schedule(_) | Kind::Object | Kind::Foreign => {
                self.deliver(message).await
            }
            Kind::Put => self.receipts.in_order(message, self.put(message)).await,
            Kind::Delete => self.delete(message).await,
            Kind::Request => Box::pin(self.requests.handle(message)).await,
        }
    }

    async fn deliver(&self, message: &Message) -> Result<(), PublishError> {
        let Delivery { script, entry, event } = Delivery::of(message)?;
        match (script, event) {
            (None, Event::Object(event)) => Box::pin(self.deliver_object(&event, message)).await,
            (None, event) => self.route_and_run(&self.runner, event, message).await,
            (Some(name), event) => self.invoke(&self.runner, name, entry, event, message).await,
        }
    }

    /// Runs the router, then the script that it chooses.
    pub(super) async fn route_and_run(
        &self,
        runner: &Runner,
        event: Event,
        message: &Message,
    ) -> Result<(), PublishError> {
        let router = match self.library.script(ROUTER) {
            Some(router) => router,
            // Do not fall back to the default script while a router exists.
            None if self.library.has(ROUTER) => {
                return Err(PublishError::permanent("the router does not compile"));
            }
            None => return self.invoke(runner, DEFAULT, Entry::Queue, event, message).await,
        };
        let name = self.route(runner, router, event.clone(), message).await?;
        self.invoke(runner, &name, Entry::Queue, event, message).await
    }

    async fn route(
        &self,
        runner: &Runner,
        router: Arc<Program>,
        event: Event,
        message: &Message,
    ) -> Result<String, PublishError> {
        let call = self.call(router, Entry::Route, event, None);
        let drafted = without_values(runner.draft(&call, Vec::new()).await, Some(message));
        let drafted = self.record_stats(runner, drafted).map_err(|f| self.failed(&f))?;
        self.log(ROUTER, &drafted.logs);
        drafted.routed().map_err(PublishError::permanent)
    }

    fn record_stats<T>(&self, runner: &Runner, result: Result<T, Failed>) -> Result<T, Failed> {
        if runner.has_read_other_version() {
            return result;
        }
        let error = result.as_ref().err().map(|failed| &failed.error);
        self.stats.lock().unwrap_or_else(PoisonError::into_inner).record(error);
        result
    }

    pub(super) fn stats(&self) -> TenantStats {
        let stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner).clone();
        TenantStats { tenant: self.tenant.name().to_owned(), ..stats }
    }

    fn program(&self, name: &str) -> Result<Arc<Program>, PublishError> {
        self.library.script(name).ok_or_else(|| {
            PublishError::permanent(format!(
                "the tenant {} has no script {name} that compiles",
                self.tenant.name()
            ))
        })
    }

    async fn invoke(
        &self,
        runner: &Runner,
        name: &str,
        entry: Entry,
        event: Event,
        message: &Message,
    ) -> Result<(), PublishError> {
        let program = self.program(name)?;
        let ran = self.run(runner, program, entry, event, Some(message)).await?;
        if ran.returned.is_none() && !ran.repeated {
            let what = format!("the script {name} has no function {}", entry.name());
            return Err(PublishError::permanent(what));
        }
        Ok(())
    }

    fn call(
        &self,
        program: Arc<Program>,
        entry: Entry,
        event: Event,
        message: Option<&Message>,
    ) -> Call {
        let handled = message.map(|message| handled(self.tenant.name(), message));
        Call { tenant: Arc::clone(&self.tenant), program, entry, event, handled }
    }

    async fn run(
        &self,
        runner: &Runner,
        program: Arc<Program>,
        entry: Entry,
        event: Event,
        message: Option<&Message>,
    ) -> Result<Ran, PublishError> {
        let name = program.name().to_owned();
        let call = self.call(program, entry, event, message);
        match self.record_stats(runner, without_values(runner.run(&call).await, message)) {
            // A duplicate was already logged when it was first applied.
            Ok(ran) if ran.repeated => Ok(ran),
            Ok(ran) => {
                self.log(&name, &ran.logs);
                if ran.sent {
                    // Not every store notifies the relay of a commit.
                    self.wake.wake();
                }
                Ok(ran)
            }
            Err(failed) => Err(self.failed(&failed)),
        }
    }

    /// Calls a callback.
    pub(super) async fn callback(
        &self,
        name: &str,
        event: Event,
    ) -> Result<Option<Answer>, ScriptError> {
        let Some(program) = self.library.script(name) else { return Ok(None) };
        let turn = self.turns.take(self.tenant.name()).await;
        let call = self.call(Arc::clone(&program), Entry::Callback, event, None);
        let ran = match turn {
            Some(turn) => turn.spend(self.runner.run(&call)).await,
            // The host is shutting down, but the caller still gets a response.
            None => self.runner.run(&call).await,
        };
        match self.record_stats(&self.runner, ran) {
            Ok(ran) => {
                self.log(name, &ran.logs);
                let answer = ran.returned.as_deref().map(Answer::read).transpose();
                answer.map_err(|why| program.failed(Code::Invalid, why))
            }
            Err(failed) => {
                self.log(name, &failed.logs);
                Err(failed.error)
            }
        }
    }

    fn failed(&self, failed: &Failed) -> PublishError {
        self.log(&failed.error.script, &failed.logs);
        match failed.error.code {
            // An outage of the store or a bucket does not use up an attempt.
            Code::Unavailable => PublishError::unreachable(failed.error.abridged()),
            _ => PublishError::failed(failed.error.abridged()),
        }
    }

    fn log(&self, script: &str, lines: &[crate::draft::LogLine]) {
        let tenant = self.tenant.name();
        for line in lines {
            let text = line.text.as_str();
            match line.level.as_str() {
                "debug" => tracing::debug!(target: "script", tenant, script, "{text}"),
                "warn" => tracing::warn!(target: "script", tenant, script, "{text}"),
                "error" => tracing::error!(target: "script", tenant, script, "{text}"),
                _ => tracing::info!(target: "script", tenant, script, "{text}"),
            }
        }
    }

    /// Returns the bucket and key that a message names.
    fn object<'m>(&self, message: &'m Message) -> Result<(&'m str, Cow<'m, str>), PublishError> {
        let headers = message.headers();
        match (headers.get(topic::BUCKET), topic::object_of(headers)) {
            (Some(bucket), Some(key)) => Ok((bucket, key)),
            _ => Err(PublishError::permanent("the message names no object")),
        }
    }

    async fn put(&self, message: &Message) -> Result<(), PublishError> {
        let (name, key) = self.object(message)?;
        let key = key.as_ref();
        let bucket = self.bucket(name)?;
        if !self.watched.contains_key(name) {
            let Some(staged) = bucket.stage(key, message.body()).await.map_err(bucket_error)?
            else {
                return bucket.put(key, message.body()).await.map(drop).map_err(bucket_error);
            };
            self.seen
                .record_put(self.tenant.name(), name, key, staged.tag())
                .await
                .map_err(bucket_error)?;
            return staged.publish().await.map_err(bucket_error);
        }
        let write = self.seen.writing(self.tenant.name(), name, key);
        let tag = match bucket.stage(key, message.body()).await.map_err(bucket_error)? {
            Some(staged) => {
                let tag = staged.tag().to_owned();
                // Record the tag first, so that after a crash the host recognises its own write.
                write.expects(&tag).await.map_err(bucket_error)?;
                staged.publish().await.map_err(bucket_error)?;
                tag
            }
            None => bucket.put(key, message.body()).await.map_err(bucket_error)?,
        };
        write.written(&tag).await.map_err(bucket_error)
    }

    async fn delete(&self, message: &Message) -> Result<(), PublishError> {
        let (name, key) = self.object(message)?;
        let key = key.as_ref();
        // Releases up to 0.1.1 recorded no version.
        let Some(version) = message.headers().get(topic::VERSION) else {
            return self.bucket(name)?.delete(key).await.map_err(bucket_error);
        };
        if !self.delete_version(name, key, version).await? {
            let tenant = self.tenant.name();
            tracing::info!(tenant, bucket = name, key, "a delete left a newer upload in place");
        }
        Ok(())
    }

    async fn delete_version(
        &self,
        name: &str,
        key: &str,
        version: &str,
    ) -> Result<bool, PublishError> {
        let (tenant, bucket) = (self.tenant.name(), self.bucket(name)?);
        let object = seen::name(tenant, name, key);
        // The script has read only the beginning of such a file.
        if let Some(uploads) = self.watched.get(name)
            && uploads.is_in_progress(key, |tag| self.seen.is_known(&object, tag)).await
        {
            return Ok(false);
        }

        // An overwrite can keep the tag, so an upload's tag counts only together with its fingerprint.
        let needs_fingerprint = self.watched.contains_key(name)
            && self.seen.is_tag_of_upload(&object, version).await.map_err(bucket_error)?;
        if !needs_fingerprint
            && bucket.delete_version(key, &[version.to_owned()]).await.map_err(bucket_error)?
        {
            return Ok(true);
        }
        let others = self.seen.deletable(tenant, name, key, version).await.map_err(bucket_error)?;
        Ok(!others.is_empty() && bucket.delete_version(key, &others).await.map_err(bucket_error)?)
    }

    fn bucket(&self, name: &str) -> Result<&Arc<dyn crate::bucket::Bucket>, PublishError> {
        self.tenant.buckets.get(name).ok_or_else(|| {
            PublishError::permanent(format!(
                "the tenant {} has no bucket {name} any more",
                self.tenant.name()
            ))
        })
    }
}

/// Classifies a bucket's error from a write or delete.
#[expect(clippy::needless_pass_by_value, reason = "it is handed to `map_err`")]
fn bucket_error(error: sendoff_core::Error) -> PublishError {
    use sendoff_core::ErrorKind;
    match error.kind() {
        ErrorKind::Invalid => PublishError::permanent(error.to_string()),
        ErrorKind::TooLarge => PublishError::too_large(error.to_string()),
        // A bucket outage does not use up an attempt.
        ErrorKind::Unreachable | ErrorKind::Timeout | ErrorKind::DiskFull | ErrorKind::ReadOnly => {
            PublishError::unreachable(error.to_string())
        }
        _ => PublishError::failed(error.to_string()),
    }
}
