//! Subscribers that want only a key's latest message, or that let a key go on after giving up.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use sendoff_core::consumer::HandlerError;
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::store::{MessageAction, MessageRef, Which};
use sendoff_core::worker::Subscriber;
use tokio::join;
use tokio::time::sleep;

use crate::worker::{SECOND, Shop};

fn taking(shop: &Shop, seconds: u32) -> Subscriber {
    shop.email(move |_, delivery, _| async move {
        sleep(SECOND * seconds).await;
        match delivery.message.id() {
            "a-fails" => Err(HandlerError::retry("down")),
            "a-bad" => Err(HandlerError::permanent("bad")),
            _ => Ok(()),
        }
    })
}

async fn send_at(shop: &Shop, seconds: u32, ids: &str) {
    sleep(SECOND * seconds).await;
    shop.send(ids).await;
}

#[tokio::test(start_paused = true)]
async fn updates_during_a_run_cause_one_more_run() {
    // One round supersedes up to 1,000.
    for count in [1, 2, 1_001, 1_002] {
        let shop = Shop::with("a-0").await;
        let (latest, ids) = (
            taking(&shop, 5).latest(),
            Vec::from_iter((1..=count).map(|n| format!("a-{n}"))).join(" "),
        );
        join!(shop.run(&latest, 20), shop.run(&latest, 20), send_at(&shop, 2, &ids));
        assert_eq!(shop.calls(), format!("a-0/1 a-{count}/1"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_steady_stream_does_not_extend_the_window() {
    let shop = Shop::with("").await;
    let latest = taking(&shop, 0).latest().wait(SECOND * 10);
    join!(shop.run(&latest, 40), async {
        for n in 1..=9 {
            send_at(&shop, 3, &format!("a-{n}")).await;
        }
    });
    assert_eq!(shop.calls(), "a-4/1 a-8/1 a-9/1");
}

#[tokio::test(start_paused = true)]
async fn a_window_outlasts_a_restart_and_is_no_lag() {
    let shop = Shop::with("a-1").await;
    let latest = taking(&shop, 0).latest().wait(SECOND * 90);
    join!(shop.run(&latest, 85), async {
        sleep(SECOND * 80).await;
        let all = SubscriberStatus::read(&*shop.store.deliveries().unwrap(), 10).await.unwrap();
        assert_eq!((all[0].state(), all[0].waiting), (SubscriberState::Ok, 1));
    });
    join!(shop.run(&latest, 7), send_at(&shop, 2, "a-2"));
    assert_eq!(shop.calls(), "a-2/1");
}

#[tokio::test(start_paused = true)]
async fn a_failed_message_is_superseded_only_when_its_backoff_ends() {
    let shop = Shop::with("a-fails").await;
    let latest = taking(&shop, 0).latest().backoff_first(SECOND * 20);
    join!(shop.run(&latest, 30), send_at(&shop, 2, "a-1 a-2"));
    assert_eq!(shop.calls(), "a-fails/1 a-2/1");
    assert!(shop.seconds_between(0, 1) >= 10);
}

#[tokio::test(start_paused = true)]
async fn a_requeued_message_waits_its_turn_and_supersedes_nothing() {
    let shop = Shop::with("a-bad").await;
    let latest = taking(&shop, 6).latest();
    join!(shop.run(&latest, 30), send_at(&shop, 2, "a-1"), send_at(&shop, 8, "a-2"), async {
        sleep(SECOND * 10).await;
        shop.store.admin().requeue(&Which::All).await.unwrap();
    });
    assert_eq!(shop.calls(), "a-bad/1 a-1/1 a-2/1 a-bad/1");
}

#[tokio::test(start_paused = true)]
async fn a_key_can_wait_for_retries_and_go_on_after_giving_up() {
    let shop = Shop::with("a-fails a-1 a-2").await;
    shop.run(&taking(&shop, 0).attempts_max(2).continue_after_give_up(), 20).await;
    assert_eq!(shop.calls(), "a-fails/1 a-fails/2! a-1/1 a-2/1");
}

#[tokio::test(start_paused = true)]
async fn the_option_frees_a_key_that_is_blocked_already() {
    let shop = Shop::with("a-bad a-1").await;
    shop.run(&taking(&shop, 0), 3).await;
    assert_eq!(shop.calls(), "a-bad/1");
    shop.run(&taking(&shop, 0).continue_after_give_up(), 3).await;
    assert_eq!(shop.calls(), "a-bad/1 a-1/1");
}

#[tokio::test(start_paused = true)]
async fn the_option_frees_a_key_that_the_last_old_replica_blocks() {
    let shop = Shop::with("a-bad a-1").await;
    let old = taking(&shop, 25);
    let new = taking(&shop, 0).continue_after_give_up();

    join!(shop.run(&old, 2), async {
        sleep(SECOND).await;
        shop.run(&new, 45).await;
    });
    assert_eq!(shop.calls(), "a-bad/1 a-1/1");
}

#[tokio::test(start_paused = true)]
async fn a_busy_key_whose_failures_are_superseded_is_failing() {
    let shop = Shop::with("").await;
    let hanging = taking(&shop, 60).latest().timeout(SECOND * 6).backoff_first(SECOND / 100);
    join!(shop.run(&hanging, 30), async {
        for n in 1..30 {
            send_at(&shop, 1, &format!("a-{n}")).await;
        }
        let all = SubscriberStatus::read(&*shop.store.deliveries().unwrap(), 10).await.unwrap();
        assert_eq!((all[0].state(), all[0].retrying), (SubscriberState::Failing, 0));
    });
}

#[tokio::test(start_paused = true)]
async fn a_busy_key_keeps_its_backoff_and_age() {
    let shop = Shop::with("").await;
    let failing = shop.email(async |_, _, _| Err(HandlerError::retry("down"))).latest();

    join!(shop.run(&failing, 300), async {
        for n in 1..300 {
            send_at(&shop, 1, &format!("a-{n}")).await;
        }
    });

    let calls = shop.calls();
    assert!((6..=7).contains(&calls.split(' ').count()), "{calls}");
    assert!(calls.split(' ').all(|call| call.ends_with("/1")), "{calls}");
    assert!(shop.store.admin().stats().await.unwrap().oldest_due_ms > Some(290_000));
}

#[tokio::test(start_paused = true)]
async fn operators_see_a_window_and_can_end_it() {
    for id in ["a-1", "a-2"] {
        let shop = Shop::with("a-1 a-2").await;
        let latest = taking(&shop, 0).latest().wait(SECOND * 90);
        let admin = shop.store.admin();

        join!(shop.run(&latest, 10), async {
            sleep(SECOND * 5).await;
            let status = admin.find(id, None).await.unwrap().pop().unwrap();
            let details = admin.details(status.seq.unwrap()).await.unwrap().unwrap();
            assert_eq!(details.waits_for(&[], None).as_str(), "window");
            admin.try_act(MessageAction::Retry, &[MessageRef::of(&status).unwrap()]).await.unwrap();
        });
        assert_eq!(shop.calls(), "a-2/1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_requeue_keeps_the_send_order_across_pages() {
    for count in [200, 201] {
        let ids = Vec::from_iter((0..count).map(|n| format!("a-{n}")));
        let shop = Shop::with(&ids.join(" ")).await;
        let rejecting = shop
            .email(async |_, _, _| Err(HandlerError::permanent("bad")))
            .continue_after_give_up();
        shop.run(&rejecting, 30).await;

        for which in [Which::Id { id: "a-0".to_owned(), source: None }, Which::All] {
            shop.store.admin().requeue(&which).await.unwrap();
            shop.run(&rejecting, 30).await;
        }
        assert_eq!(shop.calls(), format!("{0}/1 a-0/1 {0}/1", ids.join("/1 ")));
    }
}
