//! Stream names, trimming, and what the server's refusals mean.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use sendoff_conformance::servers::Redis;
use sendoff_core::publisher::{Answers, PublishBatch, PublishClass, RunResult};
use sendoff_core::{Message, PublishError, Publisher};
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};

use super::server::{bodies, entries, expect_outage, message, publisher, query, run, until};

#[tokio::test]
async fn a_topic_names_its_stream_and_no_header_replaces_the_body() {
    let server = Redis::start().unwrap();
    let sent = Message::builder("shop", "a.b").id("1").header("body", "h").body("b").build();
    publisher(&format!("{}/3", server.url())).publish(&sent.unwrap()).await.unwrap();
    run(&server, "SWAPDB 0 3");
    let fields = [
        ("body", "b"),
        ("Sendoff-Id", "1"),
        ("Sendoff-Source", "shop"),
        ("Sendoff-Topic", "a.b"),
        ("%62ody", "h"),
    ];
    assert_eq!(
        entries(&server, "a.b"),
        [fields.map(|(name, value)| (name.to_owned(), Vec::from(value)))]
    );
}

#[tokio::test]
async fn maxlen_keeps_the_newest_entries() {
    let server = Redis::start_with(&["stream-node-max-entries 1"]).unwrap();
    let publisher = publisher(&format!("{}?maxlen=2", server.url()));
    let run: Vec<_> = (0..9).map(|n| Arc::new(message("t", n))).collect();
    assert_eq!(publisher.publish_run(&run).await, RunResult::confirmed(9));
    assert_eq!(bodies(&server, "t"), ["7", "8"]);
    publisher.publish(&message("t", 9)).await.unwrap();
    assert_eq!(bodies(&server, "t"), ["8", "9"]);
}

#[tokio::test]
async fn a_run_across_streams_stops_at_the_first_refusal() {
    let server = Redis::start().unwrap();
    run(&server, "SET taken 1");
    let run = [("a", 1), ("b", 2), ("taken", 3), ("a", 4)].map(|(t, n)| Arc::new(message(t, n)));
    assert_eq!(publisher(&server.url()).publish_run(&run).await, RunResult::confirmed(2));
    assert_eq!([bodies(&server, "a"), bodies(&server, "b")], [["1"], ["2"]]);
}

#[tokio::test]
async fn an_unusable_key_holds_back_only_its_topic() {
    for (setup, code) in [
        ("SET bad 1", "WRONGTYPE"),
        ("ACL SETUSER default resetkeys ~good", "NOPERM"),
        ("ACL SETUSER default resetkeys ~good -multi", "NOPERM"),
        ("ACL SETUSER default resetkeys ~good -@all +xadd +xlen +info", "NOPERM"),
    ] {
        let server = Redis::start().unwrap();
        run(&server, setup);
        let publisher = publisher(&server.url());
        let all: Vec<_> =
            (0..50).map(|n| message(if n == 7 { "bad" } else { "good" }, n)).collect();
        let mut results = join_all(all.iter().map(|message| publisher.publish(message))).await;
        let error = results.remove(7).unwrap_err();
        assert!(matches!(error.class(), PublishClass::Postponed { .. }), "{error}");
        assert!(error.detail().starts_with(&format!("key \"bad\": {code}")), "{error}");
        assert_eq!(results, vec![Ok(()); 49], "{setup}");
        assert_eq!(query::<u8>(&server, "XLEN good"), 49, "{setup}");
    }
}

#[tokio::test]
async fn a_server_that_takes_no_writes_is_an_outage() {
    let (server, other) = (Redis::start().unwrap(), Redis::start().unwrap());
    // Frozen, so that its empty data set is not copied.
    other.pause().unwrap();
    let demote = format!("REPLICAOF 127.0.0.1 {}", other.port());
    let publisher = publisher(&server.url());
    for (cause, text, cure) in [
        ("CONFIG SET maxmemory 1", "raise maxmemory", "CONFIG SET maxmemory 0"),
        (&demote, "READONLY", "REPLICAOF NO ONE"),
        ("CONFIG SET min-replicas-to-write 1", "replicas", "CONFIG SET min-replicas-to-write 0"),
    ] {
        run(&server, cause);
        let two = [1, 2].map(|n| Arc::new(message("t", n)));
        assert_eq!(publisher.publish_run(&two).await, RunResult::declined());
        expect_outage(&publisher, text).await;
        run(&server, cure);
        publisher.publish(&message("t", "ok")).await.unwrap();
    }
    assert_eq!(bodies(&server, "t"), ["ok"; 3]);
}

#[tokio::test]
async fn an_oversize_message_is_refused_with_its_size() {
    let server = Redis::start_with(&["client-query-buffer-limit 1mb"]).unwrap();
    let large = Message::builder("shop", "t").body(vec![0; 2 << 20]).build().unwrap();
    for (parameters, limit) in [("", 983_040), ("?max_bytes=500", 500)] {
        let error = publisher(&(server.url() + parameters)).publish(&large).await.unwrap_err();
        assert_eq!(error.class(), PublishClass::TooLarge);
        let sizes = format!("{} bytes; the limit is {limit}", large.size_bytes());
        assert!(error.detail().contains(&sizes), "{error}");
    }
}

#[derive(Debug)]
struct Lease {
    is_valid: bool,
    results: Mutex<Vec<(u64, Option<bool>)>>,
}

impl Answers for Lease {
    fn may_leave(&self) -> bool {
        self.is_valid
    }

    fn answer(&self, ticket: u64, result: Result<(), PublishError>) {
        self.results.lock().unwrap().push((ticket, Some(result.is_ok())));
    }

    fn not_sent(&self, ticket: u64) {
        self.results.lock().unwrap().push((ticket, None));
    }
}

#[tokio::test]
async fn a_batch_is_sent_only_while_the_lease_is_valid() {
    let server = Redis::start().unwrap();
    let publisher = publisher(&server.url());
    for (is_valid, result) in [(false, None), (true, Some(true))] {
        let lease = Arc::new(Lease { is_valid, results: Mutex::default() });
        let messages = (1..3).map(|n| (n, Arc::new(message("t", n)))).collect();
        publisher.hand_over(PublishBatch { messages, answers: lease.clone() }).unwrap();
        until(async || lease.results.lock().unwrap().len() == 2).await;
        assert_eq!(*lease.results.lock().unwrap(), [(1, result), (2, result)]);
    }
    assert_eq!(bodies(&server, "t"), ["1", "2"]);
}

#[tokio::test]
async fn a_reset_discards_a_batch_that_is_partly_written() {
    let server = Redis::start().unwrap();
    let publisher = publisher(&server.url());
    publisher.publish(&message("first", 1)).await.unwrap();
    server.pause().unwrap();
    let large = Arc::new(Message::builder("shop", "t").body(vec![0; 2 << 20]).build().unwrap());
    let messages = (0..24).map(|n| (n, Arc::clone(&large))).collect();
    let lease = Arc::new(Lease { is_valid: true, results: Mutex::default() });
    publisher.hand_over(PublishBatch { messages, answers: lease.clone() }).unwrap();
    // Lets the writer fill the socket. The assertions hold however far it gets.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    publisher.reset().await;
    lease.results.lock().unwrap().sort_unstable();
    assert_eq!(*lease.results.lock().unwrap(), Vec::from_iter((0..24).map(|n| (n, Some(false)))));
    server.resume().unwrap();
    until(async || query::<String>(&server, "CLIENT LIST").lines().count() == 1).await;
    assert!(query::<u8>(&server, "XLEN t") < 12);
}

/// Otherwise the relay could not tell a slow link from a dead one.
#[tokio::test]
async fn early_messages_are_confirmed_while_later_ones_are_still_being_sent() {
    let server = Redis::start().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let publisher = publisher(&format!("redis://{}", listener.local_addr().unwrap()));
    let link = async {
        let (from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let upstream = TcpStream::connect(("127.0.0.1", server.port())).await.unwrap();
        let (mut from_server, mut to_server) = upstream.into_split();
        let mut first_part = from_client.take(1_500_000);
        tokio::join!(copy(&mut first_part, &mut to_server), copy(&mut from_server, &mut to_client))
    };
    let large = Message::builder("shop", "t").body(vec![0; 400_000]).build().unwrap();
    let first = select_all((0..40).map(|_| publisher.publish(&large)));
    tokio::select! {
        (result, ..) = first => result.unwrap(),
        _ = tokio::time::timeout(Duration::from_secs(15), link) => panic!("nothing was confirmed"),
    }
}
