//! Shared limits and turns between groups, in virtual time.

#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_core::Message;
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::Schedule;
use sendoff_core::store::delivery::{DeliveryState, SubscriberState, SubscriberStatus};
use sendoff_core::store::{PauseAdmin, PauseScope};
use sendoff_core::worker::{Delivery, Limit, Subscriber};
use tokio::time::{Instant, sleep, timeout};

use crate::worker::{SECOND, Shop};

const MILLISECOND: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
struct Call {
    subscriber: String,
    tenant: String,
    id: String,
    began_at: Instant,
    ends_at: Instant,
}

/// Records its calls. A message's body says how many milliseconds its call takes.
#[derive(Clone, Default)]
struct Service(Arc<Mutex<Vec<Call>>>);

impl Service {
    fn subscriber(&self, name: &str) -> Subscriber {
        let service = self.clone();
        let handler = move |delivery, _| service.clone().call(delivery);
        Subscriber::without_transaction(name, ["work"], handler).unwrap()
    }

    async fn call(
        self,
        Delivery { subscriber, message, .. }: Delivery,
    ) -> Result<(), HandlerError> {
        let took = MILLISECOND * String::from_utf8_lossy(message.body()).parse().unwrap_or(0);
        let tenant = message.headers().get("tenant").unwrap_or_default().to_owned();
        let id = message.id().to_owned();
        let began_at = Instant::now();
        self.0.lock().unwrap().push(Call {
            subscriber,
            tenant,
            id,
            began_at,
            ends_at: began_at + took,
        });

        sleep(took).await;
        match message.headers().get("tenant") {
            Some("fails") => Err(HandlerError::retry("down")),
            _ => Ok(()),
        }
    }

    fn calls(&self, is_counted: impl Fn(&Call) -> bool) -> Vec<Call> {
        self.0.lock().unwrap().iter().filter(|call| is_counted(call)).cloned().collect()
    }

    fn all(&self) -> Vec<Call> {
        self.calls(|_| true)
    }

    fn of_tenant(&self, tenant: &str) -> Vec<Call> {
        self.calls(|call| call.tenant == tenant)
    }
}

fn most_at_once(calls: &[Call]) -> usize {
    let running =
        |at| calls.iter().filter(|call| (call.began_at..call.ends_at).contains(&at)).count();
    calls.iter().map(|call| running(call.began_at)).max().unwrap_or(0)
}

fn most_within(calls: &[Call], period: Duration) -> usize {
    let started = |at: Instant| {
        calls.iter().filter(|call| (at..at + period).contains(&call.began_at)).count()
    };
    calls.iter().map(|call| started(call.began_at)).max().unwrap_or(0)
}

fn message(tenant: &str, key: Option<&str>, millis: u32) -> Message {
    let mut message = Message::builder("shop", "work").body(millis.to_string());
    if !tenant.is_empty() {
        message = message.header("tenant", tenant);
    }
    if let Some(key) = key {
        message = message.key(key);
    }
    message.build().unwrap()
}

async fn send(shop: &Shop, tenant: &str, count: usize, millis: u32) {
    let messages = Vec::from_iter((0..count).map(|_| message(tenant, None, millis)));
    shop.store.admin().send_all(&messages).await.unwrap();
}

/// Runs one worker for each subscriber, all registered before the first starts.
async fn run(shop: &Shop, subscribers: &[&Subscriber], until: impl Future<Output = ()>) {
    let workers = Vec::from_iter(subscribers.iter().map(|one| shop.worker(one).build().unwrap()));
    for worker in &workers {
        worker.register().await.unwrap();
    }

    tokio::select! {
        _ = join_all(workers.into_iter().map(|worker| worker.run(pending()))) => {}
        () = until => {}
    }
}

async fn status(shop: &Shop) -> SubscriberStatus {
    SubscriberStatus::read(&*shop.store.deliveries().unwrap(), 1_000).await.unwrap().remove(0)
}

#[tokio::test(start_paused = true)]
async fn replicas_share_a_rate_and_use_nearly_all_of_it() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let sync = service.subscriber("sync").limit(Limit::new("crm").rate(50, SECOND));
    send(&shop, "", 600, 300).await;

    run(&shop, &[&sync; 5], sleep(SECOND * 10)).await;
    assert!(most_within(&service.all(), SECOND) <= 50);
    assert!(service.all().len() >= 450, "{}", service.all().len());
}

#[tokio::test(start_paused = true)]
async fn replicas_share_their_places_and_fill_a_free_one_at_once() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let sync = service.subscriber("sync").limit(Limit::new("crm").running(3));
    send(&shop, "", 400, 100).await;

    run(&shop, &[&sync; 3], sleep(SECOND * 10)).await;
    assert_eq!(most_at_once(&service.all()), 3);
    assert!(service.all().len() >= 285, "{}", service.all().len());
}

#[tokio::test(start_paused = true)]
async fn subscribers_in_different_workers_take_turns_at_their_limit() {
    for limit in [Limit::new("crm").rate(10, SECOND), Limit::new("crm").running(1)] {
        let shop = Shop::with("").await;
        let service = Service::default();
        let [first, second] = ["a", "b"].map(|name| service.subscriber(name).limit(limit.clone()));
        send(&shop, "", 200, 100).await;

        run(&shop, &[&first, &first, &first, &second], sleep(SECOND * 10)).await;
        let counts = ["a", "b"].map(|name| service.calls(|call| call.subscriber == name).len());
        assert!(counts[0].abs_diff(counts[1]) <= 4 && counts[0] >= 30, "{limit}: {counts:?}");
        assert!(counts[0] + counts[1] <= 100, "{limit}: {counts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_workers_place_is_free_at_the_takeover() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let sync = service.subscriber("sync").limit(Limit::new("crm").running(1));
    send(&shop, "", 2, 30_000).await;

    run(&shop, &[&sync], sleep(SECOND)).await;
    run(&shop, &[&sync], sleep(SECOND * 20)).await;

    let calls = service.all();
    assert_eq!(calls.len(), 2);
    assert!((10..15).contains(&(calls[1].began_at - calls[0].began_at).as_secs()), "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn a_second_tenant_passes_a_backlog_from_before_the_option() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let plain = service.subscriber("sync").concurrency(2);
    send(&shop, "bulk", 1_000, 100).await;
    shop.run(&plain, 1).await;

    for tenant in ["small", ""] {
        let sent_at = Instant::now();
        send(&shop, tenant, 1, 100).await;
        shop.run(&plain.clone().group_by("tenant"), 2).await;
        assert!(service.of_tenant(tenant)[0].began_at < sent_at + SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_and_a_quick_group_each_get_two_fifths_of_the_handler_time() {
    for concurrency in [1, 4] {
        let shop = Shop::with("").await;
        let service = Service::default();
        send(&shop, "slow", 100, 1_000).await;
        send(&shop, "quick", 300, 200).await;

        shop.run(&service.subscriber("sync").concurrency(concurrency).group_by("tenant"), 20).await;
        let seconds = [service.of_tenant("slow").len(), service.of_tenant("quick").len() / 5];
        assert!(seconds.iter().all(|own| *own >= 8 * concurrency), "{concurrency}: {seconds:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn under_a_rate_a_slow_group_gets_as_many_starts_as_a_quick_one() {
    let shop = Shop::with("").await;
    let service = Service::default();
    send(&shop, "slow", 100, 2_000).await;
    send(&shop, "quick", 100, 1).await;

    let sync =
        service.subscriber("sync").group_by("tenant").limit(Limit::new("crm").rate(5, SECOND));
    shop.run(&sync, 10).await;
    assert!(service.of_tenant("slow").len().abs_diff(service.of_tenant("quick").len()) <= 2);
}

#[tokio::test(start_paused = true)]
async fn every_group_gets_a_turn_in_each_round_however_many_pages_they_fill() {
    for groups in [31, 32, 33, 300] {
        let shop = Shop::with("").await;
        let service = Service::default();
        for group in 0..groups {
            send(&shop, &format!("tenant-{group}"), 3, 300).await;
        }

        let sync = service.subscriber("sync").group_by("tenant");
        run(&shop, &[&sync], sleep(SECOND + MILLISECOND * 100 * groups)).await;

        let calls = service.all();
        assert_eq!(calls.len(), groups as usize * 3);
        for group in 0..groups {
            let first = calls.iter().position(|call| call.tenant == format!("tenant-{group}"));
            assert!(
                first.unwrap() < groups as usize * 3 / 2,
                "{groups} groups: {group} at {first:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_new_groups_does_not_starve_an_old_one() {
    for waiting_groups in [5, 60] {
        let shop = Shop::with("").await;
        let service = Service::default();
        send(&shop, "old", 100, 50).await;

        let stream = async {
            sleep(SECOND / 2).await;
            for group in 0..400 + waiting_groups {
                send(&shop, &format!("new-{group}"), 1, 50).await;
                if group >= waiting_groups {
                    sleep(MILLISECOND * 50).await;
                }
            }
        };
        let began_at = Instant::now();
        run(&shop, &[&service.subscriber("sync").concurrency(1).group_by("tenant")], stream).await;

        let later =
            service.calls(|call| call.tenant == "old" && call.began_at > began_at + SECOND * 2);
        assert!(later.len() >= 3, "{waiting_groups}: {}", later.len());
    }
}

#[tokio::test(start_paused = true)]
async fn deliveries_that_need_no_handler_do_not_wait_for_turns_at_a_limit() {
    park_beside_a_busy_sharer(None).await;
}

#[tokio::test(start_paused = true)]
async fn many_small_groups_that_need_no_handler_do_not_wait_for_turns_either() {
    park_beside_a_busy_sharer(Some("tenant")).await;
}

async fn park_beside_a_busy_sharer(group_by: Option<&str>) {
    let shop = Shop::with("").await;
    let service = Service::default();
    let crm = Limit::new("crm").running(1);
    let [sync, busy] = ["sync", "busy"].map(|name| service.subscriber(name).limit(crm.clone()));
    let sync = group_by.into_iter().fold(sync, Subscriber::group_by);
    shop.worker(&sync).build().unwrap().register().await.unwrap();

    for tenant in 0..600 {
        send(&shop, &tenant.to_string(), 1, 1_000).await;
    }
    shop.run(&busy, 1).await;
    shop.memory.pause(&PauseScope::Target("sync".to_owned()), "").await.unwrap();
    run(&shop, &[&sync, &busy], sleep(SECOND * 4)).await;

    let counts = shop.store.deliveries().unwrap().count(1_000).await.unwrap();
    let parked = counts.iter().filter(|count| count.state == DeliveryState::Parked);
    assert_eq!(parked.map(|count| count.deliveries).sum::<u64>(), 600);
    assert_eq!(service.calls(|call| call.subscriber == "sync").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_lacks_handlers_is_behind_although_it_has_a_limit() {
    let shop = Shop::with("").await;
    let sync = Service::default()
        .subscriber("sync")
        .concurrency(4)
        .limit(Limit::new("crm").rate(10, SECOND));
    for number in 0..400 {
        send(&shop, "", 1, 500 + number * 37 % 1_000).await;
    }

    let check = async {
        sleep(SECOND * 62).await;
        for _ in 0..10 {
            assert_eq!(status(&shop).await.state(), SubscriberState::Behind);
            sleep(SECOND * 2).await;
        }
    };
    run(&shop, &[&sync], check).await;
}

#[tokio::test(start_paused = true)]
async fn each_group_has_a_limit_of_its_own_and_a_full_one_blocks_nobody() {
    let shop = Shop::with("").await;
    let service = Service::default();
    for group in 0..300 {
        send(&shop, &format!("tenant-{group}"), 2, 0).await;
    }

    let hourly = Limit::new("hourly").rate(1, MINUTE * 60);
    let sync = service.subscriber("sync").group_by("tenant").group_limit(hourly);
    let check = async {
        sleep(SECOND * 5).await;
        assert_eq!(service.all().len(), 300);

        send(&shop, "zoe", 1, 0).await;
        sleep(SECOND).await;
        assert_eq!((service.of_tenant("zoe").len(), service.all().len()), (1, 301));
    };
    run(&shop, &[&sync; 2], check).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_keeps_its_order_across_groups() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let messages = ["a", "a", "b", "", "a", "b"].map(|tenant| message(tenant, Some("key"), 10));
    shop.store.admin().send_all(&messages).await.unwrap();

    let each = Limit::new("each").rate(1, SECOND);
    let sync = service.subscriber("sync").group_by("tenant").group_limit(each);
    run(&shop, &[&sync; 2], sleep(SECOND * 3)).await;

    let ids = Vec::from_iter(service.all().into_iter().map(|call| call.id));
    assert_eq!(ids, messages.map(|message| message.id().to_owned()));
}

#[tokio::test(start_paused = true)]
async fn failing_retries_leave_the_backlog_half_of_a_rate() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let sync = service.subscriber("sync").limit(Limit::new("crm").rate(10, SECOND));
    let sync = sync.backoff_first(MILLISECOND).backoff_max(MILLISECOND);
    send(&shop, "fails", 5, 0).await;
    shop.run(&sync, 1).await;

    send(&shop, "new", 200, 0).await;
    let failed_before = service.of_tenant("fails").len();
    shop.run(&sync, 10).await;

    let counts = [service.of_tenant("fails").len() - failed_before, service.of_tenant("new").len()];
    assert!(counts.iter().all(|count| *count >= 40), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_starts_no_handler_gives_its_start_back() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let sync =
        service.subscriber("sync").limit(Limit::new("crm").rate(1, MINUTE)).latest().wait(SECOND);
    shop.worker(&sync).build().unwrap().register().await.unwrap();

    // The paused deliveries are claimed to be set aside, and the last one to begin its wait.
    let messages = ["a", "b", "c", "d"].map(|key| message(key, Some(key), 0));
    shop.store.admin().send_all(&messages).await.unwrap();
    let unlimited = service.subscriber("other");
    shop.run(&unlimited, 1).await;
    for key in ["a", "b", "c"] {
        shop.memory.pause(&PauseScope::Key(key.to_owned()), "").await.unwrap();
    }

    run(&shop, &[&sync; 2], sleep(SECOND * 3)).await;
    let calls = service.calls(|call| call.subscriber == "sync");
    assert_eq!(Vec::from_iter(calls.iter().map(|call| &*call.tenant)), ["d"]);
}

#[tokio::test(start_paused = true)]
async fn a_newer_update_takes_over_the_place_of_those_that_it_supersedes() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let keys = ["a", "b", "c", "a", "b", "c", "a", "b", "c"];
    shop.store.admin().send_all(&keys.map(|key| message("", Some(key), 1_000))).await.unwrap();

    let sync = service.subscriber("sync").limit(Limit::new("crm").running(1)).latest();
    run(&shop, &[&sync; 2], sleep(SECOND * 6)).await;
    assert_eq!((service.all().len(), most_at_once(&service.all())), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn a_newer_update_waits_for_the_limit_of_its_own_group() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let each = Limit::new("each").running(1);
    let sync = service.subscriber("sync").group_by("tenant").group_limit(each).latest();
    send(&shop, "busy", 1, 3_000).await;

    let check = async {
        sleep(SECOND).await;
        let updates = ["idle", "busy"].map(|tenant| message(tenant, Some("key"), 1_000));
        shop.store.admin().send_all(&updates).await.unwrap();
        sleep(SECOND * 5).await;
    };
    run(&shop, &[&sync], check).await;

    let calls = service.of_tenant("busy");
    assert_eq!((service.all().len(), calls.len(), most_at_once(&calls)), (2, 2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_limited_subscriber_says_so_and_is_not_behind() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let crm = Limit::new("crm").rate(2, SECOND).running(5);
    let sync = service.subscriber("sync").group_by("tenant").limit(crm);
    send(&shop, "large", 400, 0).await;
    send(&shop, "small", 200, 0).await;

    let check = async {
        sleep(SECOND * 90).await;
        let status = status(&shop).await;
        assert_eq!((status.state(), status.problem()), (SubscriberState::Limited, None));
        assert!(status.lag >= MINUTE);
        assert!(status.detail().unwrap().contains("its limit crm (2 starts in 1s, 5 at once): 9"));

        let groups = status.limits.unwrap().largest_groups;
        assert_eq!(Vec::from_iter(groups.iter().map(|(name, _)| &**name)), ["large", "small"]);
    };
    run(&shop, &[&sync; 2], check).await;
}

#[tokio::test(start_paused = true)]
async fn a_limit_hides_neither_failures_nor_a_worker_that_ignores_it() {
    let shop = Shop::with("").await;
    let service = Service::default();
    let plain = service.subscriber("sync");
    let limited = plain.clone().limit(Limit::new("crm").rate(2, SECOND));
    send(&shop, "fails", 400, 0).await;

    let check = async {
        sleep(SECOND * 20).await;
        let status = status(&shop).await;
        assert_eq!(status.state(), SubscriberState::Failing);
        assert_eq!(status.limits.unwrap().unlimited_workers, 1);
    };
    run(&shop, &[&limited, &plain], check).await;
}

#[tokio::test(start_paused = true)]
async fn a_tests_worker_ignores_limits() {
    let shop = Shop::with("").await;
    let service = Service::default();
    send(&shop, "", 3, 0).await;

    let sync = service.subscriber("sync").limit(Limit::new("crm").rate(1, MINUTE));
    let worker = shop.worker(&sync).without_timers().build().unwrap();
    timeout(SECOND, worker.run(pending())).await.unwrap_err();
    assert_eq!(service.all().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_nonsensical_limit_is_refused() {
    let shop = Shop::with("").await;
    let sync = || Service::default().subscriber("sync");
    let crm = || Limit::new("crm");
    let day = MINUTE * 60 * 24;
    let refusal = |subscriber: &Subscriber| {
        shop.worker(subscriber).build().err().map(|error| error.to_string())
    };

    for limit in [crm().rate(1, MILLISECOND), crm().rate(1_000_000, day), crm().running(1_000)] {
        assert_eq!(refusal(&sync().limit(limit)), None);
    }

    let every_minute = Schedule::every(MINUTE).unwrap();
    let report =
        Subscriber::scheduled_without_transaction("report", every_minute, async |_, _| Ok(()));
    for (subscriber, reason) in [
        (sync().limit(crm()), "needs a rate"),
        (sync().limit(Limit::new("a/b").running(1)), "its name"),
        (sync().limit(crm().rate(0, SECOND)), "its rate"),
        (sync().limit(crm().rate(1_000_001, SECOND)), "its rate"),
        (sync().limit(crm().rate(1, MILLISECOND / 2)), "its period"),
        (sync().limit(crm().rate(1, day + MILLISECOND)), "its period"),
        (sync().limit(crm().running(0)), "running must"),
        (sync().limit(crm().running(1_001)), "running must"),
        (sync().group_limit(crm().running(1)), "needs the option group_by"),
        (sync().group_by("a b"), "a header's name"),
        (
            sync().group_by("tenant").limit(crm().running(1)).group_limit(crm().running(1)),
            "two different",
        ),
        (report.unwrap().group_by("tenant"), "a schedule cannot"),
    ] {
        let refusal = refusal(&subscriber).unwrap();
        assert!(refusal.contains(reason), "{refusal}");
    }

    let other = Service::default().subscriber("other").limit(crm().running(2));
    assert!(shop.worker(&sync().limit(crm().running(1))).subscribe(other).build().is_err());
}
