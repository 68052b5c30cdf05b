//! Classification of responses: statuses, `Retry-After` and repeated rejections of one message.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::Full;
use sendoff_brokers::webhook::{WebhookOptions, WebhookPublisher};
use sendoff_core::publisher::PublishClass;
use sendoff_core::time::Clock;
use sendoff_core::{Message, Publisher};

use crate::webhook::receiver::{
    Answer, Receiver, message, publish, publisher, refusal, status, status_with,
};

#[tokio::test]
async fn every_status_has_the_class_that_the_reference_says() {
    let next = Arc::new(Mutex::new(204));
    let server = Receiver::answering({
        let next = Arc::clone(&next);
        move |_| status(*next.lock().unwrap())
    });
    for code in (200..=599).chain([999]) {
        *next.lock().unwrap() = code;
        let publisher = publisher(&server.url("/"));
        let outcome = publish(&publisher, &message(&code.to_string())).await;
        if (200..300).contains(&code) {
            assert_eq!(outcome, Ok(()), "{code}");
            continue;
        }
        let error = outcome.unwrap_err();
        assert!(error.detail().contains(&code.to_string()), "{error}");
        let expected = match code {
            300..=401 | 403 | 404 | 405 | 407 | 410 | 421 | 426 | 495 | 496 | 503 => {
                PublishClass::Unreachable
            }
            429 => PublishClass::Throttled { wait: Duration::from_secs(1) },
            408 => PublishClass::Failed,
            425 => PublishClass::Postponed { wait: Duration::from_secs(10) },
            413 => PublishClass::TooLarge,
            402..500 => PublishClass::Permanent,
            502 | 504 | 520..=524 => PublishClass::Lost,
            _ => PublishClass::Failed,
        };
        assert_eq!(error.class(), expected, "{code}: {error}");
    }
}

#[tokio::test]
async fn honours_retry_after_in_seconds_and_as_a_date() {
    for (code, asked, seconds) in [
        (429, "7", 7),
        (503, "7", 7),
        (429, "Tue, 01 Jan 2030 00:01:30 GMT", 90),
        (503, "Tue, 01 Jan 2030 00:01:30 GMT", 90),
        (429, "0", 1),
        (429, "1000000", 3_600),
        (429, "whenever", 1),
    ] {
        let server = Receiver::answering(move |_| status_with(code, "retry-after", asked));
        // The manual clock starts at 2030-01-01.
        let options = WebhookOptions { clock: Clock::manual(), ..WebhookOptions::default() };
        let publisher = WebhookPublisher::new(&server.url("/"), options).unwrap();
        let error = refusal(&publisher, "1").await;
        let wait = Duration::from_secs(seconds);
        assert_eq!(error.class(), PublishClass::Throttled { wait }, "{code} {asked}: {error}");
    }
}

#[tokio::test]
async fn the_response_is_kept_for_operators_but_never_quoted() {
    for code in [301, 400, 403, 410, 422, 429, 500, 502, 503] {
        // A receiver that echoes the secret in its body and headers.
        let server = Receiver::answering(move |request| {
            let mut answer = Answer::new(Full::new(request.body.clone()));
            *answer.status_mut() = code.try_into().unwrap();
            for name in ["location", "retry-after", "x-error"] {
                answer.headers_mut().insert(name, "/hush".parse().unwrap());
            }
            answer
        });
        let publisher = publisher(&server.url("/"));
        let message = Message::builder("shop", "t").id("1").body("hush").build().unwrap();
        let error = publish(&publisher, &message).await.unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hush"), "{error:?}");
        assert_eq!(error.response(), Some("hush"), "{code}");
    }
}

#[tokio::test]
async fn the_response_excerpt_is_bounded_text() {
    let server = Receiver::answering(|request| {
        let mut answer = Answer::new(Full::new(request.body.clone()));
        *answer.status_mut() = 500.try_into().unwrap();
        answer
    });
    let publisher = publisher(&server.url("/"));
    for (body, expected) in [
        (Vec::new(), None),
        (b"no\0\x1b[2J\r\nway\n".to_vec(), Some("no[2J\nway".to_owned())),
        (vec![b'x'; 200_000], Some("x".repeat(1_024))),
        (vec![0xff; 2_000], Some("\u{fffd}".repeat(341))),
    ] {
        let message = Message::builder("shop", "t").body(body).build().unwrap();
        let error = publish(&publisher, &message).await.unwrap_err();
        assert_eq!(error.response(), expected.as_deref());
    }
}

#[tokio::test]
async fn a_message_that_is_always_refused_fails_alone() {
    let server = Receiver::answering(|request| {
        status(if request.header("sendoff-id") == "bad" { 403 } else { 204 })
    });
    let publisher = publisher(&server.url("/"));
    // Retry the same message, as a relay does while its target is unreachable.
    for _ in 0..2 {
        assert_eq!(refusal(&publisher, "bad").await.class(), PublishClass::Unreachable);
    }
    let error = refusal(&publisher, "bad").await;
    assert_eq!(error.class(), PublishClass::Failed, "{error}");
    assert!(error.detail().contains("3 times in a row"), "{error}");
    publish(&publisher, &message("good")).await.unwrap();
}

#[tokio::test]
async fn connections_are_reused_and_bounded_by_concurrency() {
    let at_once = Arc::new(AtomicUsize::new(0));
    let server = Receiver::start();
    let options = WebhookOptions { in_flight_max: 8, ..WebhookOptions::default() };
    let publisher = Arc::new(WebhookPublisher::new(&server.url("/"), options).unwrap());
    assert_eq!(publisher.limits().in_flight_max, 8);
    for id in 0..20 {
        publish(&publisher, &message(&id.to_string())).await.unwrap();
    }
    assert_eq!(server.connections(), 1);
    let tasks: Vec<_> = (0..400)
        .map(|id| {
            let (publisher, at_once) = (Arc::clone(&publisher), Arc::clone(&at_once));
            tokio::spawn(async move {
                publish(&publisher, &message(&id.to_string())).await.unwrap();
                at_once.fetch_add(1, Ordering::SeqCst);
            })
        })
        .collect();
    for one in tasks {
        one.await.unwrap();
    }
    assert_eq!(at_once.load(Ordering::SeqCst), 400);
    assert!(server.connections() <= 8, "{} connections", server.connections());
}

/// Only a new connection looks up the host name.
#[tokio::test]
async fn a_connection_is_replaced_after_half_a_minute_of_steady_traffic() {
    let server = Receiver::start();
    let publisher = publisher(&server.url("/"));
    for (id, connections) in [1, 1, 2, 2].into_iter().enumerate() {
        publish(&publisher, &message(&id.to_string())).await.unwrap();
        assert_eq!(server.connections(), connections);
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(16)).await;
        tokio::time::resume();
    }
}

#[tokio::test]
async fn a_receiver_that_ends_its_connections_between_publishes_loses_nothing() {
    let mut server = Receiver::start();
    let publisher = publisher(&server.url("/"));
    for id in 0..20 {
        publish(&publisher, &message(&id.to_string())).await.unwrap();
        server.kill();
        server.restart();
        // Let the close arrive before the next publish.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(server.arrived().len(), 20);
    let closing = Receiver::answering(|_| status_with(204, "connection", "close"));
    let publisher = crate::webhook::receiver::publisher(&closing.url("/"));
    for id in 0..20 {
        publish(&publisher, &message(&id.to_string())).await.unwrap();
    }
    assert_eq!(closing.connections(), 20);
}

#[tokio::test]
async fn no_answer_in_time_is_an_unknown_outcome_and_others_go_on() {
    let mut server = Receiver::start();
    let options =
        WebhookOptions { answer_timeout: Duration::from_millis(300), ..WebhookOptions::default() };
    let publisher = WebhookPublisher::new(&server.url("/"), options).unwrap();
    publish(&publisher, &message("1")).await.unwrap();
    server.pause();
    let error = refusal(&publisher, "2").await;
    assert_eq!(error.class(), PublishClass::TimedOut, "{error}");
    server.resume();
    publisher.reset().await;
    publish(&publisher, &message("3")).await.unwrap();
}

#[tokio::test]
async fn options_out_of_range_are_refused() {
    let refused = |change: fn(&mut WebhookOptions)| {
        let mut options = WebhookOptions::default();
        change(&mut options);
        WebhookPublisher::new("http://127.0.0.1:1/", options).unwrap_err().to_string()
    };
    assert!(refused(|o| o.in_flight_max = 0).contains("in_flight_max"));
    assert!(refused(|o| o.connect_timeout = Duration::ZERO).contains("connect_timeout"));
    let nine = |o: &mut WebhookOptions| {
        let one = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".parse().unwrap();
        o.secrets = vec![one; 9];
    };
    assert!(refused(nine).contains("too many secrets"));
}

#[tokio::test]
async fn repetition_alone_does_not_blame_a_message_for_an_outage() {
    let server = Receiver::answering(|_| status_with(503, "x-error", "down"));
    let publisher = publisher(&server.url("/"));
    for _ in 0..10 {
        let error = refusal(&publisher, "1").await;
        assert!(
            error.class() == PublishClass::Unreachable || error == error.clone().ambiguous(),
            "{error}"
        );
    }
}
