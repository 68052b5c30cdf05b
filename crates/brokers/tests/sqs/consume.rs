//! Tests of the SQS subscription.

use std::time::{Duration, Instant};

use aws_sdk_sqs::Client;
use aws_sdk_sqs::types::QueueAttributeName;
use sendoff_amazon::Amazon;
use sendoff_brokers::sqs::{SqsAddress, SqsOptions, SqsSubscription};
use sendoff_conformance::servers::{Calls, Reply};
use sendoff_core::ErrorKind;
use sendoff_core::consumer::{Delivery, DeliveryContent, Subscription};

use crate::sqs::{REGION, amazon, options};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Fixture {
    client: Client,
    url: String,
    subscription: SqsSubscription,
}

fn subscription(amazon: &Amazon, queue: &str, visibility: Duration) -> SqsSubscription {
    let address: SqsAddress = format!("sqs://{REGION}/{queue}").parse().unwrap();
    SqsSubscription::new(address, amazon, SqsOptions { visibility }).unwrap()
}

impl Fixture {
    async fn new(visibility: Duration) -> Self {
        let amazon = amazon().await;
        let client = Client::new(amazon.config());
        let name = format!("brokers-{:016x}", fastrand::u64(..));
        let made = client.create_queue().queue_name(&name).send().await.unwrap();
        let subscription = subscription(&amazon, &name, visibility);
        Self { client, url: made.queue_url().unwrap().to_owned(), subscription }
    }

    async fn send(&self, body: &str) {
        self.client.send_message().queue_url(&self.url).message_body(body).send().await.unwrap();
    }

    /// Returns the next delivery, or `None` on timeout.
    async fn next(&self, within: Duration) -> Option<Delivery> {
        let begun = Instant::now();
        while begun.elapsed() < within {
            let next = self.subscription.next(1);
            let next = tokio::time::timeout(within.saturating_sub(begun.elapsed()), next).await;
            if let Ok(Ok(mut deliveries)) = next
                && let Some(delivery) = deliveries.pop()
            {
                return Some(delivery);
            }
        }
        None
    }

    /// Returns the numbers of visible and hidden messages.
    async fn left(&self) -> (String, String) {
        let asked = self.client.get_queue_attributes().queue_url(&self.url);
        let all = asked.attribute_names(QueueAttributeName::All).send().await.unwrap();
        let of = |name| all.attributes().unwrap()[&name].clone();
        (
            of(QueueAttributeName::ApproximateNumberOfMessages),
            of(QueueAttributeName::ApproximateNumberOfMessagesNotVisible),
        )
    }
}

/// Returns the new queue's name and URL.
async fn create_fifo_queue(client: &Client) -> (String, String) {
    let name = format!("brokers-{:016x}.fifo", fastrand::u64(..));
    let made =
        client.create_queue().queue_name(&name).attributes(QueueAttributeName::FifoQueue, "true");
    let url = made.send().await.unwrap().queue_url().unwrap().to_owned();
    (name, url)
}

fn body(delivery: &Delivery) -> &[u8] {
    match &delivery.content {
        DeliveryContent::Message(message) => message.body(),
        DeliveryContent::Undecodable { stands_for, .. } => stands_for.body(),
    }
}

#[tokio::test]
async fn acknowledging_deletes_and_giving_back_redelivers() {
    let fixture = Fixture::new(Duration::from_secs(30)).await;
    fixture.send("one").await;
    let first = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((body(&first), first.delivered), (b"one".as_slice(), 1));
    assert_eq!(fixture.subscription.backlog().await.unwrap().messages, Some(1));
    assert_eq!(fixture.subscription.outstanding().await.unwrap().messages, 1);
    fixture.subscription.give_back(&first.receipt, Duration::ZERO).await.unwrap();
    let again = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((again.position, again.delivered), (first.position, 2));
    fixture.subscription.acknowledge(&again.receipt).await.unwrap();
    assert_eq!(fixture.subscription.outstanding().await.unwrap().messages, 0);
    assert_eq!(fixture.left().await, ("0".to_owned(), "0".to_owned()));
}

#[tokio::test]
async fn a_message_stays_hidden_only_while_it_is_extended() {
    let fixture = Fixture::new(Duration::from_secs(2)).await;
    fixture.send("one").await;
    let first = fixture.next(TIMEOUT).await.unwrap();
    for _ in 0..5 {
        fixture.subscription.keep(&first.receipt).await.unwrap();
        let nothing = fixture.next(Duration::from_millis(800)).await;
        assert!(nothing.is_none(), "it is in work");
    }
    let again = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((again.position, again.delivered), (first.position, 2));
}

#[tokio::test]
async fn a_call_that_is_dropped_loses_nothing() {
    let fixture = Fixture::new(Duration::from_secs(600)).await;
    // The message arrives for a long poll whose caller was cancelled.
    let none =
        tokio::time::timeout(Duration::from_millis(300), fixture.subscription.next(10)).await;
    assert!(none.is_err());
    fixture.send("one").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let first = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((body(&first), first.delivered), (b"one".as_slice(), 1));
}

#[tokio::test]
async fn prefetched_messages_are_released_at_the_end() {
    let fixture = Fixture::new(Duration::from_secs(600)).await;
    for n in 0..3 {
        fixture.send(&n.to_string()).await;
    }
    let mut asked = 0;
    while asked == 0 {
        asked = fixture.subscription.next(10).await.unwrap().len();
    }
    // Start another receive and cancel its caller.
    let next = fixture.subscription.next(10);
    drop(tokio::time::timeout(Duration::from_millis(1), next).await);
    fixture.send("late").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let out = u64::try_from(asked).unwrap();
    assert_eq!(fixture.subscription.outstanding().await.unwrap().messages, out);
}

#[tokio::test]
async fn the_messages_of_a_running_receive_remain_for_the_consumer() {
    let fixture = Fixture::new(Duration::from_secs(600)).await;
    fixture.send("first").await;
    fixture.next(TIMEOUT).await.unwrap();

    fixture.send("late").await;
    assert!(futures_util::FutureExt::now_or_never(fixture.subscription.next(10)).is_none());

    let remaining = fixture.subscription.remaining().await.unwrap();
    assert_eq!((body(&remaining[0]), remaining[0].delivered), (b"late".as_slice(), 1));
}

#[tokio::test]
async fn acknowledges_more_messages_than_fit_in_one_batch() {
    let fixture = Fixture::new(Duration::from_secs(600)).await;
    for n in 0..23 {
        fixture.send(&n.to_string()).await;
    }
    let mut seen = std::collections::BTreeSet::new();
    let begun = Instant::now();
    while seen.len() < 23 {
        assert!(begun.elapsed() < TIMEOUT, "{seen:?}");
        let deliveries = fixture.subscription.next(7).await.unwrap();
        assert!(deliveries.len() <= 7);
        for delivery in deliveries {
            seen.insert(delivery.position);
            fixture.subscription.acknowledge(&delivery.receipt).await.unwrap();
        }
    }
    assert_eq!(fixture.subscription.outstanding().await.unwrap().messages, 0);
    assert_eq!(fixture.left().await, ("0".to_owned(), "0".to_owned()));
    let retention = fixture.subscription.redelivers_for().await.unwrap();
    assert_eq!(retention, Some(Duration::from_secs(345_600)), "four days, as SQS has it");
}

#[tokio::test]
async fn a_fifo_group_delivers_one_message_at_a_time() {
    let amazon = amazon().await;
    let client = Client::new(amazon.config());
    let (name, url) = create_fifo_queue(&client).await;
    let subscription = subscription(&amazon, &name, Duration::from_secs(600));
    for n in 0..4 {
        let send = client.send_message().queue_url(&url).message_body(n.to_string());
        let group = if n == 3 { "other" } else { "group" };
        let send = send.message_group_id(group).message_deduplication_id(n.to_string());
        send.send().await.unwrap();
    }
    let fixture = Fixture { client, url, subscription };
    let one = fixture.next(TIMEOUT).await.unwrap();
    let other = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((body(&one), body(&other)), (b"0".as_slice(), b"3".as_slice()));
    let DeliveryContent::Message(message) = &one.content else { panic!("it decodes") };
    assert_eq!(message.key(), Some("group"));
    fixture.subscription.give_back(&one.receipt, Duration::ZERO).await.unwrap();
    let again = fixture.next(TIMEOUT).await.unwrap();
    assert_eq!((body(&again), again.delivered), (b"0".as_slice(), 2));
    fixture.subscription.acknowledge(&again.receipt).await.unwrap();
    assert_eq!(body(&fixture.next(TIMEOUT).await.unwrap()), b"1");
}

/// The tests of key order rely on the emulator to behave as SQS does here.
#[tokio::test]
async fn a_waiting_poll_gets_no_message_of_a_group_that_is_in_flight() {
    let client = Client::new(amazon().await.config());
    let (_, url) = create_fifo_queue(&client).await;
    let receive = client.receive_message().queue_url(&url).visibility_timeout(600);
    let polls = [(); 2].map(|()| tokio::spawn(receive.clone().wait_time_seconds(2).send()));
    tokio::time::sleep(Duration::from_millis(500)).await;
    for id in ["first", "second"] {
        let send = client.send_message().queue_url(&url).message_body(id);
        send.message_group_id("group").message_deduplication_id(id).send().await.unwrap();
    }
    let mut received = Vec::new();
    for poll in polls {
        received.extend(poll.await.unwrap().unwrap().messages.unwrap_or_default());
    }
    // On a slow machine, both polls may end before the first send.
    received.extend(receive.send().await.unwrap().messages.unwrap_or_default());
    let bodies: Vec<_> = received.iter().map(|message| message.body().unwrap()).collect();
    assert_eq!(bodies, ["first"]);
}

#[tokio::test]
async fn the_error_names_a_missing_queue() {
    let missing = subscription(&amazon().await, "nobody-made-it", Duration::from_secs(30));
    let error = missing.next(1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("sqs://eu-central-1/nobody-made-it"), "{error}");
    let options = SqsOptions { visibility: Duration::from_millis(300) };
    let address = "sqs://eu-central-1/orders".parse().unwrap();
    assert!(SqsSubscription::new(address, &amazon().await, options).is_err());
}

/// A FIFO subscription whose receives return one message of each group in turn.
async fn scripted(groups: usize) -> (SqsSubscription, Calls) {
    let proxy = Calls::start().unwrap();
    let url = serde_json::json!({ "QueueUrl": proxy.url() });
    proxy.inject(".GetQueueUrl", Reply::new(200, url.to_string()));
    let counts = r#"{"Attributes":{"ApproximateNumberOfMessagesNotVisible":"0"}}"#;
    proxy.inject(".GetQueueAttributes", Reply::new(200, counts).times(usize::MAX));
    for n in (0..groups).map(|n| n.to_string()) {
        let body = serde_json::json!({ "Messages": [
            { "MessageId": n, "ReceiptHandle": n, "Attributes": { "MessageGroupId": n } }
        ] });
        proxy.inject(".ReceiveMessage", Reply::new(200, body.to_string()));
    }
    let amazon = Amazon::connect(options(Some(proxy.url()))).await.unwrap();
    (subscription(&amazon, "scripted.fifo", TIMEOUT), proxy)
}

#[tokio::test]
async fn fifo_groups_are_received_in_parallel() {
    let (subscription, proxy) = scripted(30).await;
    assert_eq!(subscription.next(100).await.unwrap().len(), 1);
    let mut slow = proxy.hold("WaitTimeSeconds");
    for _ in 0..10 {
        let next = tokio::time::timeout(TIMEOUT, subscription.next(100)).await;
        assert_eq!(next.unwrap().unwrap().len(), 1);
    }
    slow.reached().await;
}

#[tokio::test]
async fn refused_deletes_and_extensions_are_warned_about_once_with_their_codes() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    let _logging =
        tracing::subscriber::set_default(logger.with_writer(log.reopen().unwrap()).finish());
    let (subscription, proxy) = scripted(2).await;
    let failed =
        r#"{"Successful":[],"Failed":[{"Id":"0","Code":"MessageNotInflight","SenderFault":true}]}"#;
    proxy.inject(".ChangeMessageVisibilityBatch", Reply::new(200, failed).times(2));
    proxy.inject(".DeleteMessageBatch", Reply::error("AccessDenied", "no").times(2));
    for _ in 0..2 {
        let receipt = subscription.next(1).await.unwrap().remove(0).receipt;
        subscription.keep(&receipt).await.unwrap();
        subscription.outstanding().await.unwrap();
        subscription.acknowledge(&receipt).await.unwrap();
        subscription.outstanding().await.unwrap();
    }
    let log = std::fs::read_to_string(log.path()).unwrap();
    for word in ["sqs:DeleteMessage", "AccessDenied", "MessageNotInflight"] {
        assert_eq!(log.matches(word).count(), 1, "{log}");
    }
}

/// A worker quarantines them, because an acknowledgement deletes the only copy.
#[tokio::test]
async fn other_topics_are_kept_unless_the_url_drops_them() {
    let amazon = amazon().await;

    assert!(subscription(&amazon, "orders", TIMEOUT).keeps_other_topics());
    assert!(!subscription(&amazon, "orders?other_topics=drop", TIMEOUT).keeps_other_topics());
}
