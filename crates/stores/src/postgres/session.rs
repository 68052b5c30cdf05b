//! Opens, configures and closes connections.
//!
//! Dropping a [`Session`] closes its socket immediately, and the server rolls back any open
//! transaction. A cancelled or timed-out call therefore cannot affect the next one, provided it
//! does not return the session to the pool.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::join3;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::{AsyncMessage, Client, SimpleQueryMessage, Statement};
use tokio_util::sync::CancellationToken;

use super::connect::{
    Connection, Endpoint, Failure, Fit, Settings, announced_pid, find, handshake,
};
use super::error::{IF_POOLER_IS_FULL, from_driver};
use super::failover::{Activity, Primary, Route};
use super::frozen::end_frozen;
use super::migrations::{VERSION, usable};
use super::options::{Pooler, PostgresOptions};
use super::schema_name::SchemaName;
use super::sql;
use super::statement::{Prepared, Whole};
use super::wake_ups::WakeUps;
use crate::connections::{CONNECTIONS_DEFAULT, Connections, Pooled};
use crate::race::restarting_at_failover;

/// The purpose of a connection, which selects its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Use {
    /// The relay's statements: plans that do not depend on statistics, short timeouts.
    Relay,
    /// Like `Relay`, with long timeouts for long scans.
    Scan,
    /// Admin calls: the server's own settings, long timeouts.
    Admin,
    /// LISTEN and NOTIFY: works without our schema.
    Notifications,
    /// Statements on external tables: the user's search path, without Sendoff's schema.
    External,
}

impl Use {
    /// Whether it needs the primary and a compatible schema.
    fn is_relaying(self) -> bool {
        matches!(self, Self::Relay | Self::Scan)
    }
}

/// How long a read-only connection is reused. Reads on a former primary never fail, so only a new
/// connection can discover that the address now leads elsewhere.
const READ_ONLY_REUSE: Duration = Duration::from_secs(2);

/// Opens connections to one database, following its primary.
pub(super) struct Connector {
    pub(super) settings: Settings,
    pub(super) connections: Arc<Connections<Session>>,
    /// Gets the notifications of all connections.
    pub(super) wake: Arc<WakeUps>,
    /// A fetch has seen a subscriber.
    pub(super) has_subscribers: Arc<AtomicBool>,
    primary: Mutex<Primary>,
    pub(super) activity: Arc<Activity>,
    watchdog: Mutex<Option<Task>>,
    address: String,
    options: PostgresOptions,
    failures: Mutex<Failures>,
    /// The last connection's `synchronous_commit` was off.
    weak_commits: AtomicBool,
    warned: AtomicBool,
    pooled: AtomicBool,
}

/// A connection that is set up but not yet chosen.
struct Candidate {
    session: Session,
    endpoint: Endpoint,
    /// The result of the first query.
    answer: Vec<SimpleQueryMessage>,
    /// The server's start time, if it is writable.
    primary: Option<String>,
    close_on: oneshot::Sender<CancellationToken>,
}

/// Consecutive failed connection attempts.
#[derive(Default)]
struct Failures {
    count: u32,
    last: Option<Instant>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Connector {
    pub(super) fn new(url: &str, mut options: PostgresOptions) -> Result<Self> {
        options.check()?;
        let settings = Settings::read(url, &options)?;
        if settings.pgbouncer && options.pooler != Pooler::Prepared {
            options.pooler = Pooler::Transaction;
        }
        Ok(Self {
            address: settings.address.clone(),
            settings,
            connections: Connections::new(CONNECTIONS_DEFAULT),
            wake: Arc::default(),
            has_subscribers: Arc::default(),
            primary: Mutex::default(),
            activity: Arc::default(),
            watchdog: Mutex::default(),
            options,
            failures: Mutex::default(),
            weak_commits: AtomicBool::new(false),
            warned: AtomicBool::new(false),
            pooled: AtomicBool::new(false),
        })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn schema(&self) -> &SchemaName {
        &self.options.schema
    }

    pub(super) fn options(&self) -> &PostgresOptions {
        &self.options
    }

    /// Opens and configures a connection. After failures it first backs off for up to 1 s, so that
    /// immediate retries do not hammer a server that is starting.
    pub(super) async fn connect(self: &Arc<Self>, usage: Use) -> Result<Session> {
        let wait = self.wait_before_connecting();
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        let connected = self.connect_now(usage).await;
        self.start_watchdog();
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        match &connected {
            Ok(_) => *failures = Failures::default(),
            Err(_) => {
                failures.count = failures.count.saturating_add(1);
                failures.last = Some(Instant::now());
            }
        }
        connected
    }

    /// Warns once if `synchronous_commit` is off, because a crash can lose acknowledged commits.
    pub(super) fn warn_of_weak_commits(&self) {
        if self.weak_commits.load(Ordering::Relaxed) && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                store = self.address,
                "synchronous_commit is off: a server crash can lose acknowledged commits, \
                 even if their messages were published; turn it on for senders"
            );
        }
    }

    fn wait_before_connecting(&self) -> Duration {
        const FIRST: Duration = Duration::from_millis(25);
        const LONGEST: Duration = Duration::from_secs(1);
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(last) = failures.last else {
            return Duration::ZERO;
        };
        let doublings = failures.count.saturating_sub(1).min(10);
        let wait = FIRST.saturating_mul(1 << doublings).min(LONGEST);
        wait.saturating_sub(last.elapsed())
    }

    fn primary(&self) -> MutexGuard<'_, Primary> {
        self.primary.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The address that worked last.
    pub(super) fn endpoint(&self) -> Option<Endpoint> {
        self.primary().route.clone().map(|route| route.endpoint)
    }

    async fn connect_now(self: &Arc<Self>, usage: Use) -> Result<Session> {
        let replaced = self.primary().replaced.clone();
        restarting_at_failover(replaced, || self.search(usage)).await
    }

    async fn search(self: &Arc<Self>, usage: Use) -> Result<Session> {
        let last = self.endpoint();
        let awaits_answer = AtomicBool::new(false);
        let attempt = |endpoint| self.attempt(endpoint, usage, &awaits_answer).boxed();
        let found = match find(&self.settings, last.as_ref(), &attempt).boxed().await {
            Err(error) if awaits_answer.load(Ordering::Relaxed) => {
                return Err(error.advice(IF_POOLER_IS_FULL));
            }
            found => found?,
        };

        self.check(usage, &found.answer)?;
        self.pooled.store(found.session.locals.is_some(), Ordering::Relaxed);
        let mut primary = self.primary();
        if found.primary.is_some_and(|started| primary.set_server(&started)) {
            tracing::info!(
                store = self.address,
                server = %found.endpoint,
                "the database failed over or restarted; closing older connections"
            );
        }
        let (close, previous) = primary.set_route(found.endpoint);
        // This fails only if the connection has ended already.
        let _ = found.close_on.send(close);
        if let Some(route) = previous {
            tokio::spawn(Arc::clone(self).close_if_silent(route));
        }
        Ok(found.session)
    }

    /// Sets `awaits_answer` between the login and the first answer, which is where a full pooler keeps a client.
    async fn attempt(
        &self,
        endpoint: Endpoint,
        usage: Use,
        awaits_answer: &AtomicBool,
    ) -> Result<(Fit, Candidate), Failure> {
        let (client, connection) = handshake(&self.settings, &endpoint).await?;
        let (close_on, close) = oneshot::channel();
        let read_only = Arc::new(AtomicBool::new(false));
        let ended = CancellationToken::new();
        let io = drive(connection, Arc::clone(&self.wake), Arc::clone(&read_only), close);
        let end = ended.clone().drop_guard();
        let mut session = Session {
            usage,
            version: 0,
            can_relay: usage.is_relaying(),
            is_listening: false,
            ended,
            client,
            schema: self.options.schema.clone(),
            statements: HashMap::new(),
            locals: None,
            pooler_keeps_statements: self.options.pooler == Pooler::Prepared,
            driver: Task(tokio::spawn(io.map(|()| drop(end)))),
            read_only,
            opened: Instant::now(),
            used_at: Instant::now(),
        };
        let mut settings = self.settings_for(usage);
        let first = sql::first_query(&settings, usage.is_relaying());

        awaits_answer.store(true, Ordering::Relaxed);
        let answer = session.client.simple_query(&self.options.schema.sql_of(first)).await;
        awaits_answer.store(false, Ordering::Relaxed);

        let answer = answer.map_err(Failure::Driver)?;
        let (standby, read_only) = (cell(&answer, 0, 3) == "t", cell(&answer, 0, 4) == "on");
        session.read_only.fetch_or(read_only, Ordering::Relaxed);
        let fit = self.settings.fit(standby, read_only).map_err(Failure::Unwanted)?;
        session.version = cell(&answer, 0, 0).parse().unwrap_or(0);
        settings.extend(sql::newer_timeouts(session.version));
        if self.is_shared(&session.client, cell(&answer, 0, 6)).await {
            session.locals = Some(sql::set_local(&settings));
        } else {
            session
                .client
                .batch_execute(&sql::new_session(&settings))
                .await
                .map_err(Failure::Driver)?;
        }
        let primary = (!read_only).then(|| cell(&answer, 0, 5).to_owned());
        Ok((fit, Candidate { session, endpoint, answer, primary, close_on }))
    }

    /// Gives a connection the settings and checks that a new one for `usage` would have had.
    pub(super) async fn repurpose(
        &self,
        session: &mut Session,
        usage: Use,
        operation: &'static str,
    ) -> Result<()> {
        let failed = |error| from_driver(operation, &self.address, error);
        let mut settings = self.settings_for(usage);
        if usage.is_relaying() && !session.can_relay {
            let first = self.options.schema.sql_of(sql::first_query(&settings, true));
            self.check(usage, &session.client.simple_query(&first).await.map_err(failed)?)?;
            session.can_relay = true;
        }
        settings.extend(sql::newer_timeouts(session.version));
        match &mut session.locals {
            Some(locals) => *locals = sql::set_local(&settings),
            None => {
                let replace = format!("{}; {}", sql::RESET_ALL, sql::session(&settings));
                session.client.batch_execute(&replace).await.map_err(failed)?;
            }
        }
        session.usage = usage;
        Ok(())
    }

    /// A route that lost a race may only be slow, and its connections may be doing useful work.
    async fn close_if_silent(self: Arc<Self>, route: Route) {
        let awaits_answer = AtomicBool::new(false);
        let attempt = self.attempt(route.endpoint, Use::Notifications, &awaits_answer).boxed();
        match timeout(self.settings.timeout, attempt).await {
            Ok(Ok((_, candidate))) => candidate.session.close().await,
            Ok(Err(_)) => {}
            Err(_) => route.close.cancel(),
        }
    }

    fn start_watchdog(self: &Arc<Self>) {
        let mut task = self.watchdog.lock().unwrap_or_else(PoisonError::into_inner);
        // A store can outlive the runtime that started the task.
        if task.as_ref().is_none_or(|task| task.0.is_finished()) {
            let activity = Arc::clone(&self.activity);
            *task = Some(Task(tokio::spawn(probe_when_stalled(Arc::downgrade(self), activity))));
        }
    }

    pub(super) fn timeout_for(&self, usage: Use) -> Duration {
        match usage {
            Use::Relay | Use::Notifications | Use::External => self.options.answer_timeout,
            Use::Scan | Use::Admin => self.options.desk_timeout,
        }
    }

    /// Returns the session settings for a purpose.
    fn settings_for(&self, usage: Use) -> Vec<(&'static str, String)> {
        let timeout = self.timeout_for(usage);
        let mut settings = match usage {
            Use::Relay | Use::Scan => sql::relay_settings(timeout),
            Use::Admin | Use::Notifications => sql::admin_settings(timeout),
            Use::External => sql::external_settings(timeout),
        };
        // A backend that writes rows or notifications to a frozen client keeps its snapshot, which
        // blocks vacuum. No other timeout interrupts that write.
        settings.push(("tcp_user_timeout", self.options.answer_timeout.as_millis().to_string()));
        settings
    }

    /// Whether other clients may get the server connection between our transactions.
    ///
    /// A pooler cannot announce a backend's process id at login, so it makes one up. It counts as a
    /// transaction pooler unless configured otherwise, because a mode that it reports need not be
    /// that of another pooler on the way.
    async fn is_shared(&self, client: &Client, backend_pid: &str) -> bool {
        match self.options.pooler {
            Pooler::Transaction | Pooler::Prepared => true,
            Pooler::Session => false,
            Pooler::None => {
                let announced = announced_pid(&self.settings, client).await;
                announced.is_none_or(|pid| backend_pid.parse() != Ok(pid))
            }
        }
    }

    /// Whether the last connection went through what may be a transaction pooler.
    pub(super) fn is_pooled(&self) -> bool {
        self.pooled.load(Ordering::Relaxed)
    }

    /// Rejects an unsupported server or database. For a relay, also rejects a standby and an
    /// incompatible schema.
    fn check(&self, usage: Use, answer: &[SimpleQueryMessage]) -> Result<()> {
        const OPERATION: &str = "checking the database";
        let text = |column| cell(answer, 0, column);
        if let Err((found, needed)) = check_server(text(0), text(1)) {
            return Err(Error::new(ErrorKind::Invalid, OPERATION)
                .subject(self.address.as_str())
                .detail(found)
                .advice(needed));
        }
        self.weak_commits.store(text(2) == "off", Ordering::Relaxed);
        if !usage.is_relaying() {
            return Ok(());
        }
        if text(3) == "t" {
            // A standby's rows are stale, so messages would be published repeatedly.
            return Err(Error::new(ErrorKind::ReadOnly, OPERATION)
                .subject(self.address.as_str())
                .detail("the server is a standby"));
        }
        self.warn_of_weak_commits();
        let number = |column| cell(answer, 1, column).parse::<u32>().unwrap_or(0);
        let (version, usable_from) = (number(0), number(1));
        if usable(version, usable_from) {
            return Ok(());
        }
        let kind =
            if version > VERSION { ErrorKind::SchemaTooNew } else { ErrorKind::SchemaMissing };
        Err(Error::new(kind, OPERATION)
            .subject(self.address.as_str())
            .detail(format!("its schema has version {version}, this program needs {VERSION}")))
    }
}

/// Looks for a new primary or a frozen session while calls are stuck. Finding neither changes nothing, so
/// slow statements and lock waits are not interrupted.
async fn probe_when_stalled(connector: Weak<Connector>, activity: Arc<Activity>) {
    loop {
        let is_stalled = activity.is_stalled().await;
        let has_slow_call = activity.has_slow_call.swap(false, Ordering::Relaxed);
        if (is_stalled || has_slow_call)
            && let Some(connector) = connector.upgrade()
        {
            // Not the connection string's timeout: a long one would delay the next probe.
            let limit = connector.options.connect_timeout;
            if let Ok(Ok(session)) = timeout(limit, connector.connect_now(Use::Notifications)).await
            {
                if has_slow_call {
                    let _ = timeout(limit, end_frozen(session.client(), connector.schema())).await;
                }
                session.close().await;
            }
        }
    }
}

pub(super) fn cell(answer: &[SimpleQueryMessage], row: usize, column: usize) -> &str {
    let mut rows = answer.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    rows.nth(row).and_then(|row| row.try_get(column).ok().flatten()).unwrap_or("")
}

/// The oldest supported server, as `server_version_num`.
const SERVER_MIN: u32 = 150_000;

/// Checks the `server_version_num` and the database encoding. The error holds what was found and
/// what is needed. Encodings other than UTF8 would alter or reject text.
fn check_server(version: &str, encoding: &str) -> std::result::Result<(), (String, String)> {
    let number: u32 = version.parse().unwrap_or(0);
    if number < SERVER_MIN {
        // 9.6.24 is 90624. From version 10 on, 10.23 is 100023.
        let (major, minor) = (number / 10_000, number % 10_000);
        let found = match major {
            0..10 => format!("{major}.{}", minor / 100),
            _ => format!("{major}.{minor}"),
        };
        return Err((
            format!("the server is PostgreSQL {found}"),
            format!("PostgreSQL {} or later is needed", SERVER_MIN / 10_000),
        ));
    }
    if encoding != "UTF8" {
        return Err((
            format!("the database has the encoding {encoding}, and UTF8 is needed"),
            "create a database with ENCODING 'UTF8' TEMPLATE template0".to_owned(),
        ));
    }
    Ok(())
}

/// A task that is aborted when dropped.
#[derive(Debug)]
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs a connection's I/O. When this returns, pending and later calls fail as closed.
async fn drive(
    mut connection: Connection,
    wake: Arc<WakeUps>,
    read_only: Arc<AtomicBool>,
    close: oneshot::Receiver<CancellationToken>,
) {
    let io = async {
        let mut poll = |cx: &mut std::task::Context<'_>| {
            let message = connection.poll_message(cx);
            // The server reports changes to this setting along with its next response.
            if connection.parameter("default_transaction_read_only") == Some("on") {
                read_only.store(true, Ordering::Relaxed);
            }
            message
        };
        while let Some(Ok(message)) = poll_fn(&mut poll).await {
            if let AsyncMessage::Notification(notification) = message {
                wake.received(notification.payload());
            }
        }
    };
    // A child token, so that connections do not contend for one lock at every poll.
    let closed = async { close.await.unwrap_or_default().child_token().cancelled_owned().await };
    tokio::select! {
        biased;
        () = closed => {}
        () = io => {}
    }
}

/// A connection with the statements that were prepared on it.
#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    schema: SchemaName,
    usage: Use,
    /// The server's `server_version_num`.
    version: u32,
    /// It has passed the checks for relaying.
    can_relay: bool,
    pub(super) is_listening: bool,
    /// Cancelled when the connection closes.
    pub(super) ended: CancellationToken,
    /// By purpose, because a cached plan reflects the settings that it was made with.
    statements: HashMap<(Use, &'static str), Prepared>,
    /// The `SET LOCAL` commands that every transaction needs behind a pooler.
    locals: Option<String>,
    pooler_keeps_statements: bool,
    driver: Task,
    read_only: Arc<AtomicBool>,
    opened: Instant,
    /// When its last call ended.
    pub(super) used_at: Instant,
}

impl Pooled for Session {
    fn is_reusable(&self) -> bool {
        !self.client.is_closed()
            && (!self.read_only.load(Ordering::Relaxed) || self.opened.elapsed() < READ_ONLY_REUSE)
    }
}

impl Session {
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn client_mut(&mut self) -> &mut Client {
        &mut self.client
    }

    pub(super) fn usage(&self) -> Use {
        self.usage
    }

    /// Disconnects cleanly, so that the server does not log a lost client.
    pub(super) async fn close(mut self) {
        drop(self.client);
        let _ = timeout(Duration::from_secs(1), &mut self.driver.0).await;
    }

    pub(super) fn locals(&self) -> Option<&str> {
        self.locals.as_deref()
    }

    /// A pooler shares one plan among all who prepare the same text. So only the purposes with the relay's planner
    /// settings prepare statements there.
    fn prepares_statements(&self) -> bool {
        self.locals.is_none() || (self.pooler_keeps_statements && self.usage.is_relaying())
    }

    /// Returns the statement for a template written for `sendoff`, preparing it on first use if the
    /// connection allows that. Parameter types come from its casts, so none are inferred.
    pub(super) async fn statement(
        &mut self,
        template: &'static str,
    ) -> std::result::Result<Prepared, tokio_postgres::Error> {
        if let Some(statement) = self.statements.get(&(self.usage, template)) {
            return Ok(statement.clone());
        }
        let whole = Whole::new(self.schema.sql(template));
        let prepared = if self.prepares_statements() {
            Prepared::Named(self.prepare(&whole).await?)
        } else {
            Prepared::Whole(whole)
        };
        self.statements.insert((self.usage, template), prepared.clone());
        Ok(prepared)
    }

    /// Preparing locks the statement's tables. Behind a pooler, only a transaction has our timeouts. Without
    /// them, each call that gave up on a locked table would leave a server connection waiting.
    async fn prepare(
        &self,
        whole: &Whole,
    ) -> std::result::Result<Statement, tokio_postgres::Error> {
        let prepare = self.client.prepare_typed(&whole.text, &whole.types);
        let Some(locals) = &self.locals else { return prepare.await };

        if cell(&self.client.simple_query(sql::IS_IN_TRANSACTION).await?, 0, 0) == "t" {
            return prepare.await;
        }

        // The three are pipelined in this order.
        let begin = format!("{}; {locals}", sql::BEGIN_COMMITTED);
        let begin = self.client.batch_execute(&begin);
        let (begun, prepared, ended) =
            join3(begin, prepare, self.client.batch_execute(sql::COMMIT)).await;

        begun.and(prepared).and_then(|prepared| ended.map(|()| prepared))
    }
}

#[cfg(test)]
mod tests {
    use super::check_server;

    #[test]
    fn an_old_server_is_refused_with_both_versions() {
        for (number, found) in
            [("140021", "14.21"), ("100023", "10.23"), ("90624", "9.6"), ("149999", "14.9999")]
        {
            let (detail, advice) = check_server(number, "UTF8").unwrap_err();
            assert_eq!(detail, format!("the server is PostgreSQL {found}"));
            assert_eq!(advice, "PostgreSQL 15 or later is needed");
        }
        for number in ["150000", "150014", "180001"] {
            assert_eq!(check_server(number, "UTF8"), Ok(()), "{number}");
        }
    }

    #[test]
    fn a_database_of_another_encoding_is_refused() {
        for encoding in ["SQL_ASCII", "LATIN1", ""] {
            let (detail, advice) = check_server("150000", encoding).unwrap_err();
            assert!(detail.contains(encoding), "{detail}");
            assert!(advice.contains("UTF8"), "{advice}");
        }
    }
}
