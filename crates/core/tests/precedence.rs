//! A message that is due again goes before its subscriber's backlog, but failures do not starve that backlog.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::future::pending;

use sendoff_core::consumer::HandlerError;
use sendoff_core::store::delivery::{Original, Subscribers};
use sendoff_core::store::{PauseAdmin, PauseScope, Which};
use sendoff_core::worker::Subscriber;
use tokio::time::{Instant, sleep, timeout};

use crate::worker::{SECOND, Shop};

/// The backlog after these messages takes 30 seconds.
async fn with_backlog(ids: &str) -> Shop {
    let backlog = Vec::from_iter((0..300).map(|n| format!("new{n}")));
    let shop = Shop::with(&format!("{ids} {}", backlog.join(" "))).await;

    // A relay would make the deliveries lane by lane, and not in this order.
    let email = Subscribers::one("email", vec!["orders.>".parse().unwrap()]);
    let originals = Vec::from_iter((1..=303).map(|seq| Original::new(seq, None)));
    shop.store.deliveries().unwrap().fan_out(&email, &originals).await.unwrap();
    shop
}

fn calls(shop: &Shop, prefix: &str) -> usize {
    shop.calls().matches(prefix).count()
}

/// The first `failures` calls of the old messages fail after a second.
fn failing(shop: &Shop, failures: usize, error: fn() -> HandlerError) -> Subscriber {
    let email = shop.email(move |shop, delivery, _| async move {
        if delivery.message.id().starts_with("old") && calls(&shop, "old") <= failures {
            sleep(SECOND).await;
            return Err(error());
        }

        sleep(SECOND / 10).await;
        Ok(())
    });
    email.concurrency(1).backoff_first(SECOND / 10).backoff_max(SECOND / 10)
}

const RETRIES: [fn() -> HandlerError; 3] = [
    || HandlerError::retry("down"),
    || HandlerError::retry_after(SECOND / 10),
    || HandlerError::unavailable("rate limit", SECOND),
];

#[tokio::test(start_paused = true)]
async fn a_retry_goes_before_the_backlog() {
    for error in RETRIES {
        let shop = with_backlog("old").await;
        shop.run(&failing(&shop, 1, error), 5).await;
        assert_eq!(calls(&shop, "old"), 2, "{}", shop.calls());
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_goes_before_keys_whose_window_has_closed() {
    let shop = with_backlog("old").await;
    shop.run(&failing(&shop, 2, RETRIES[0]).latest().wait(SECOND), 10).await;
    assert_eq!(calls(&shop, "old"), 3, "{}", shop.calls());
}

#[tokio::test(start_paused = true)]
async fn a_requeued_message_goes_before_the_backlog() {
    let shop = with_backlog("old").await;
    let email = failing(&shop, 1, || HandlerError::permanent("bad"));
    shop.run(&email, 2).await;

    shop.store.admin().requeue(&Which::All).await.unwrap();
    shop.run(&email, 1).await;
    assert_eq!(calls(&shop, "old"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_or_killed_handler_runs_again_before_the_backlog() {
    for is_killed in [false, true] {
        let shop = with_backlog("old").await;
        let email = failing(&shop, 1, RETRIES[0]);
        let worker = shop.worker(&email).stop_timeout(SECOND / 10).build().unwrap();
        if is_killed {
            timeout(SECOND / 2, worker.run(pending())).await.unwrap_err();
        } else {
            worker.run(sleep(SECOND / 2)).await;
        }
        assert_eq!(shop.calls(), "old/1");

        shop.run(&email, 20).await;
        assert_eq!(calls(&shop, "old"), 2, "killed: {is_killed}");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_keep_failing_leave_the_backlog_half_of_the_time() {
    for error in RETRIES {
        let shop = with_backlog("old1 old2 old3").await;
        shop.run(&failing(&shop, usize::MAX, error), 40).await;

        // The three first attempts and their pauses take seven seconds, and the last turn may be cut short.
        assert!(calls(&shop, "new") >= 140, "{}", shop.calls());
        assert!(calls(&shop, "old") >= 8, "{}", shop.calls());
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_goes_before_a_backlog_that_was_paused() {
    // The retry becomes due either during the pause or after it.
    for wait in [SECOND * 5, SECOND * 14] {
        let shop = with_backlog("old").await;
        let email = shop.email(move |shop, _, _| async move {
            if shop.calls() == "old/1" {
                shop.memory.pause(&PauseScope::Target("email".to_owned()), "").await?;
                return Err(HandlerError::retry_after(wait));
            }

            sleep(SECOND / 10).await;
            Ok(())
        });

        let operator = async {
            sleep(SECOND * 10).await;
            shop.memory.resume(None).await.unwrap();
            sleep(SECOND * 6).await;
        };
        shop.worker(&email.concurrency(1)).build().unwrap().run(operator).await;
        assert_eq!(calls(&shop, "old"), 2, "{}", shop.calls());
    }
}

#[tokio::test(start_paused = true)]
async fn refused_messages_go_before_the_backlog_however_many_pauses_an_outage_takes() {
    for pauses in 1..=4 {
        let shop = with_backlog("old").await;
        let recovers_at = Instant::now() + SECOND * 6 * pauses - SECOND * 3;
        let email = shop.email(move |_, _, _| async move {
            sleep(SECOND / 10).await;
            match Instant::now() < recovers_at {
                true => Err(HandlerError::unavailable("rate limit", SECOND * 6)),
                false => Ok(()),
            }
        });
        shop.run(&email, 6 * pauses + 5).await;

        let all_calls = shop.calls();
        let place = all_calls.split(' ').rev().position(|call| call == "old/1").unwrap();
        assert!(place > 250, "{all_calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_always_pauses_its_subscriber_does_not_starve_slower_calls() {
    let shop = with_backlog("old").await;
    let email = shop.email(async |_, delivery, _| {
        if delivery.message.id() == "old" {
            sleep(SECOND / 20).await;
            return Err(HandlerError::unavailable("rate limit", SECOND * 3));
        }

        sleep(SECOND / 5).await;
        Ok(())
    });
    shop.run(&email.concurrency(4), 20).await;

    // Four of the pauses are charged and have ended, and each buys 15 calls.
    assert!(calls(&shop, "new") >= 60, "{}", shop.calls());
}

#[tokio::test(start_paused = true)]
async fn a_quick_backlog_that_is_claimed_ahead_does_not_wait_among_slow_failures() {
    let backlog = Vec::from_iter((0..300).map(|n| format!("new-{n}")));
    let shop = Shop::with(&format!("old1 old2 old3 {}", backlog.join(" "))).await;
    let email = shop.email(async |_, delivery, _| {
        let is_old = delivery.message.id().starts_with("old");
        sleep(if is_old { SECOND } else { SECOND / 500 }).await;
        if is_old { Err(HandlerError::retry("down")) } else { Ok(()) }
    });

    // The first attempts take three seconds, and the backlog is owed more time than it needs after one retry.
    shop.run(&email.concurrency(1).backoff_first(SECOND / 10).backoff_max(SECOND / 10), 7).await;
    assert_eq!(calls(&shop, "new"), 300, "{}", shop.calls());
}

#[tokio::test(start_paused = true)]
async fn failing_messages_leave_half_of_the_time_to_a_backlog_of_one_key() {
    let backlog = Vec::from_iter((0..300).map(|n| format!("new-{n}")));
    let shop = Shop::with(&format!("old1 old2 old3 {}", backlog.join(" "))).await;
    shop.run(&failing(&shop, usize::MAX, RETRIES[0]), 40).await;

    assert!(calls(&shop, "new") >= 160, "{}", shop.calls());
    assert!(calls(&shop, "old") >= 8, "{}", shop.calls());
}
