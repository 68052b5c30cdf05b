//! The draft of a step: a script's reads and buffered writes so far.
//!
//! Nothing takes effect until the script returns, but the script reads its own writes.

mod barriers;
mod deletes;
mod expected;
mod items;
mod objects;
mod order;
mod view;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use sendoff_core::Message;
use sendoff_core::barrier::MemberName;
use sendoff_core::step::{
    Assumed, BarrierAnswer, BarrierOperation, Handled, Item, ItemWrite, Step,
};
use sendoff_core::text::counted;
use sendoff_core::time::Clock;

use crate::failure::HostError;
use crate::reader::Reader;
use crate::tenant::Tenant;
use crate::vm::Guard;

use deletes::Versions;
pub(crate) use expected::{Expected, Found, tag_of};
pub(crate) use order::PutOrder;
pub(crate) use view::Member;
use view::{Resolved, View};

/// A line that a script logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// `debug`, `info`, `warn` or `error`.
    pub level: String,
    /// The text.
    pub text: String,
}

/// The uncommitted state of one script call.
pub(crate) struct Draft {
    pub(crate) tenant: Arc<Tenant>,
    pub(crate) guard: std::rc::Rc<Guard>,
    pub(crate) clock: Clock,
    /// The names of the tenant's scripts, if they are known.
    pub(crate) scripts: Option<Arc<BTreeSet<String>>>,
    reader: Reader,
    assumed: Vec<Assumed>,
    /// The items that the script has read or written, as it sees them.
    items: BTreeMap<Vec<u8>, Option<Item>>,
    writes: BTreeMap<Vec<u8>, ItemWrite>,
    views: HashMap<String, View>,
    /// Acknowledgements to barriers that have not been read.
    unseen: HashMap<String, HashMap<MemberName, Resolved>>,
    acts: Vec<BarrierOperation>,
    /// The actual barrier results from the commit attempt of an earlier run.
    known_answers: Vec<BarrierAnswer>,
    /// Objects that the script has written. `None` marks a delete.
    objects: BTreeMap<(String, String), Option<Bytes>>,
    versions: Versions,
    pub(crate) expected: Option<Arc<Expected>>,
    messages: Vec<Message>,
    /// Puts with `last = true`, which join the messages when the call ends.
    last_puts: Vec<Message>,
    logs: Vec<LogLine>,
    dropped_logs: u64,
}

impl Draft {
    pub(crate) fn new(
        tenant: &Arc<Tenant>,
        guard: &std::rc::Rc<Guard>,
        clock: &Clock,
        reader: Reader,
        known_answers: Vec<BarrierAnswer>,
    ) -> Self {
        Self {
            tenant: Arc::clone(tenant),
            guard: std::rc::Rc::clone(guard),
            clock: clock.clone(),
            scripts: None,
            reader,
            assumed: Vec::new(),
            items: BTreeMap::new(),
            writes: BTreeMap::new(),
            views: HashMap::new(),
            unseen: HashMap::new(),
            acts: Vec::new(),
            known_answers,
            objects: BTreeMap::new(),
            versions: Versions::default(),
            expected: None,
            messages: Vec::new(),
            last_puts: Vec::new(),
            logs: Vec::new(),
            dropped_logs: 0,
        }
    }

    /// Blocks on a future other than a store read.
    pub(crate) fn wait<T>(
        &self,
        activity: &str,
        what: impl Future<Output = sendoff_core::Result<T>>,
    ) -> Result<T, HostError> {
        Ok(self.reader.wait(&self.guard, activity, what)??)
    }

    /// Buffers a message to send at commit.
    pub(crate) fn send(&mut self, message: Message) -> Result<(), HostError> {
        self.guard.count_output(message.size_bytes())?;
        self.messages.push(message);
        Ok(())
    }

    /// Buffers a log line, truncating it if it is too long. Surplus lines are only counted.
    pub(crate) fn log(&mut self, level: &str, text: &str) -> Result<(), HostError> {
        if self.logs.len() >= self.tenant.limits.log_lines_max {
            self.dropped_logs += 1;
            return Ok(());
        }
        let text = &text[..text.floor_char_boundary(LOG_LINE_BYTES_MAX)];
        self.guard.count_output(text.len())?;
        self.logs.push(LogLine { level: level.to_owned(), text: text.to_owned() });
        Ok(())
    }

    /// Completes the messages of a call that has returned.
    pub(crate) fn finish(&mut self) -> Result<(), HostError> {
        self.resolve_deletes()?;
        self.order_puts()
    }

    /// Returns the step to commit and the log lines.
    pub(crate) fn into_step(mut self, handled: Option<Handled>) -> (Step, Vec<LogLine>) {
        if self.dropped_logs > 0 {
            let dropped = counted(self.dropped_logs, "log line");
            let limit = self.tenant.limits.log_lines_max;
            let text = format!("dropped {dropped} beyond log_lines = {limit}");
            self.logs.push(LogLine { level: "warn".to_owned(), text });
        }
        let step = Step {
            tenant: self.tenant.name().to_owned(),
            assumed: self.assumed,
            acts: self.acts,
            items: self.writes.into_values().collect(),
            messages: self.messages,
            handled,
        };
        (step, self.logs)
    }
}

/// Maximum length of a log line.
const LOG_LINE_BYTES_MAX: usize = 4_096;
