//! Sharing, opening and closing connections, in paused time.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use tokio::time::timeout;

use super::*;

const LONG: Duration = Duration::from_secs(60);

/// A server that accepts `slots` connections, each of which holds a reference to `open`.
struct Server {
    connections: Arc<Connections<Session>>,
    slots: usize,
    open: Arc<()>,
    attempts: AtomicUsize,
}

type Session = Arc<()>;

impl Pooled for Session {
    fn is_reusable(&self) -> bool {
        true
    }
}

impl Server {
    fn new(slots: usize, max: usize) -> Self {
        Self { connections: Connections::new(max), slots, open: Arc::default(), attempts: 0.into() }
    }

    fn open(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    async fn get(&self, priority: Priority) -> Result<(Session, Slot<Session>)> {
        let open = || async {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(5)).await;
            let session = (self.open() < self.slots).then(|| Arc::clone(&self.open));
            session.ok_or_else(|| Error::new(ErrorKind::Unreachable, "connecting"))
        };
        self.connections.acquire(priority, |_| 0, open, pending()).await
    }

    async fn call(&self, priority: Priority, millis: u64) {
        let (session, slot) = self.get(priority).await.unwrap();
        sleep(Duration::from_millis(millis)).await;
        slot.put(session);
    }

    /// Keeps `callers` busy with short calls.
    async fn load(&self, callers: usize) {
        let caller = || async {
            for _ in 0..1_000 {
                self.call(Priority::Work, 2).await;
            }
        };
        join_all((0..callers).map(|_| caller())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn occasional_calls_share_two_connections() {
    let server = Server::new(100, 16);
    for _ in 0..100 {
        let priorities = [Priority::Work, Priority::Work, Priority::Admin, Priority::Urgent];
        join_all(priorities.map(|priority| server.call(priority, 2))).await;
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(server.attempts.into_inner(), 2);
}

#[tokio::test(start_paused = true)]
async fn load_opens_connections_up_to_the_limit_and_idleness_closes_them() {
    let server = Server::new(100, 5);
    server.load(20).await;
    assert_eq!(server.open(), 5);
    // A relay renews its lease with urgent calls. An idle worker makes none.
    for (priority, open) in [(Priority::Urgent, 2), (Priority::Work, 1)] {
        for _ in 0..10 {
            server.call(priority, 1).await;
            sleep(TRIM_EVERY / 4).await;
        }
        assert_eq!(server.open(), open);
    }
}

#[tokio::test(start_paused = true)]
async fn refused_calls_wait_and_seldom_ask_again() {
    let server = Server::new(2, 16);
    server.load(10).await;
    assert!(server.attempts.into_inner() <= 10);
}

#[tokio::test(start_paused = true)]
async fn work_leaves_the_last_connection_to_urgent_calls() {
    for (slots, max) in [(2, 16), (100, 2)] {
        let server = Server::new(slots, max);
        let _fetch = server.get(Priority::Work).await.unwrap();
        for priority in [Priority::Work, Priority::Claim, Priority::Admin] {
            assert!(timeout(LONG, server.get(priority)).await.is_err());
        }
        let began = Instant::now();
        server.call(Priority::Urgent, 0).await;
        assert!(began.elapsed() < Duration::from_millis(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_can_wait_for_an_admin_call() {
    let server = Server::new(2, 2);
    let _claim = server.get(Priority::Claim).await.unwrap();
    timeout(LONG, server.call(Priority::Admin, 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_admin_calls_leave_room_for_work() {
    let server = Server::new(100, 4);
    let admin = join_all((0..10).map(|_| server.call(Priority::Admin, 60_000)));
    tokio::select! {
        _ = admin => panic!("the work waited"),
        () = server.load(1) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_first_connection_is_an_error() {
    let error = Server::new(0, 16).get(Priority::Work).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable);
}

#[cfg(feature = "postgres")]
#[tokio::test(start_paused = true)]
async fn waiting_until_the_pool_is_not_busy_opens_nothing() {
    let server = Server::new(10, 10);
    timeout(LONG, server.connections.not_busy()).await.unwrap();

    let (session, slot) = server.get(Priority::Work).await.unwrap();
    let mut waiting = pin!(server.connections.not_busy());
    assert!(timeout(LONG, &mut waiting).await.is_err());

    slot.put(session);
    timeout(LONG, waiting).await.unwrap();
    assert_eq!(server.open(), 1);
}
