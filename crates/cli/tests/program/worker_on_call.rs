//! What the person on call sees of subscribers and their messages.

use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::http::{log_in, text, text_with};
use crate::program::monitoring::listening_port;
use crate::program::stores::{on_each, on_each_with_retention, postgres};
use crate::program::worker::{Application, TOKEN, await_counts, configure, run, send};

fn outcomes(folder: &Folder, command: &str) -> Value {
    let all = run(folder, &format!("messages {command}"))["outcomes"].take();
    all.as_array()
        .unwrap()
        .iter()
        .map(|one| json!([one["id"], one["outcome"], one["attempts"]]))
        .collect()
}

#[test]
fn each_subscribers_outcome_is_found_by_id_key_and_topic() {
    on_each(|folder| {
        configure(folder, "");
        Application::start_with(folder, &json!({ "name": "email" })).stop();
        let mut billing = Application::start(folder);
        send(folder, "a1 a2");
        for (outcome, id) in [("failed", "a1"), ("applied", "a1"), ("rejected", "a2")] {
            assert_eq!(billing.answer(outcome), id);
        }
        await_counts(folder, &[("quarantined", 1)]);
        assert!(
            folder.run(&["messages", "retry", "a2"]).err.contains("--subscriber: billing or email")
        );
        assert_eq!(run(folder, "messages requeue --all --subscriber email")["changed"], 0);
        assert_eq!(run(folder, "messages discard a2 --subscriber billing --yes")["changed"], 1);

        let (handled, discarded) = (json!(["a1", "handled", 2]), json!(["a2", "discarded", 1]));
        for search in [
            "--key a",
            "--topic orders.placed",
            "--topic orders.*",
            "--subscriber billing",
            "--state ended",
        ] {
            assert_eq!(
                outcomes(folder, &format!("list {search}")),
                json!([discarded, handled]),
                "{search}"
            );
        }
        assert_eq!(outcomes(folder, "show a1"), json!([handled]));
        assert_eq!(outcomes(folder, "list --state handled --limit 1"), json!([handled]));
        assert_eq!(outcomes(folder, "list --key a --subscriber email"), json!([]));
        assert_eq!(run(folder, "messages list --key a")["messages"][1]["subscriber"], "email");
        for line in
            ["subscribers --store x:", "subscribers --store x: list", "subscribers list --store x:"]
        {
            assert!(
                folder.run(&Vec::from_iter(line.split(' '))).err.contains("store's URL"),
                "{line}"
            );
        }
        let email = run(folder, "subscribers")["subscribers"][1].take();
        assert_eq!(json!([email["state"], email["waiting"]]), json!(["no_worker", 2]));
        assert_eq!(run(folder, "status")["health"]["subscriber"], "email");
        assert!(folder.run(&["pause", "--subscriber", "emial"]).err.contains("no subscriber"));
        run(folder, "pause --subscriber email");
        assert_eq!(run(folder, "subscribers show email")["subscriber"]["state"], "paused");

        assert_eq!(run(folder, "pauses")["pauses"][0]["kind"], "target", "the released JSON");
        for (command, expected) in [
            ("pauses", "subscriber  email"),
            ("status", "subscriber email: "),
            ("doctor", "subscriber email since"),
        ] {
            let printed = folder.run(&[command]).out;
            assert!(printed.contains(expected), "{printed}");
        }
    });
}

#[test]
fn a_retained_message_runs_again_for_one_subscriber() {
    on_each_with_retention(|folder| {
        run(folder, "retention --keep 1h");
        Application::start_with(folder, &json!({ "name": "email" })).stop();
        let mut billing = Application::start(folder);
        send(folder, "a1");
        let admit = || {
            folder.sql(
                "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('billing', 'shop', 'a1')",
            )
        };
        let first = billing.handle("applied");
        admit();
        await_counts(folder, &[("pending", 1)]);
        let resend = |name| {
            run(folder, &format!("messages resend --id a1 --subscriber {name} --yes"))["progress"]
                .take()
        };
        assert_eq!(resend("email")["waiting"], 1);
        assert_eq!(resend("billing")["sent"], 1);
        let second = billing.handle("applied");
        admit();
        for field in ["id", "source", "topic", "key", "headers", "body"] {
            assert_eq!(first[field], second[field]);
        }
        await_counts(folder, &[("pending", 1)]);
        assert_eq!(
            outcomes(folder, "show a1"),
            json!([["a1", "handled", 1], ["a1", "handled", 1]])
        );
        run(folder, "messages resend --id a1 --yes");
        until("a plain resend is skipped", || outcomes(folder, "show a1")[0][1] == "duplicate");
    });
}

#[test]
fn a_reader_sees_no_internal_name_and_no_whole_error() {
    on_each(|folder| {
        let (mut billing, long) = (Application::start(folder), "a".repeat(36));
        send(folder, &format!("{long} a2"));
        billing.answer("rejected");
        send(folder, "b1");
        billing.read();
        let details = || run(folder, "subscribers show billing");
        until("the worker reports its handler", || details()["running"][0]["id"] == "b1");
        await_counts(folder, &[("quarantined", 1)]);
        assert_eq!(details()["errors"][0]["error"], "no <amount>");

        let whole = run(folder, &format!("messages show {long} --bodies")).to_string();
        assert!(whole.contains("no amount in\\n<a-body> at pg://***@db"), "{whole}");
        let mut seen = [
            "subscribers",
            "status",
            "messages count",
            &format!("messages show {long}"),
            "messages list",
        ]
        .map(|line| folder.run(&Vec::from_iter(line.split(' '))).ok().out.clone())
        .to_vec();
        assert!(seen[4].lines().all(|line| line.chars().count() <= 100), "{}", seen[4]);
        assert!(seen[4].contains(&long) && seen[4].contains("no <amount>"), "{}", seen[4]);
        let port = listening_port(&billing.relay);
        for path in [
            "",
            "/subscribers?name=billing",
            "/messages",
            "/quarantine",
            &format!("/messages?id={long}"),
        ] {
            let page = text_with(port, &format!("/console{path}"), &log_in(port, TOKEN));
            assert!(page.contains("billing") && !page.contains("<amount>"), "{page}");
            seen.push(page);
        }
        for hidden in ["_subscriber", "worker:", "a-body"] {
            assert_eq!(seen.iter().find(|text| text.contains(hidden)), None, "{hidden}");
        }
        assert!(!billing.relay.err().contains("a-body"));
        assert!(
            text(port, "/metrics")
                .contains("sendoff_subscriber_failed_total{subscriber=\"billing\"} 1")
        );
    });
}

#[test]
fn a_handler_that_runs_past_its_timeout_counts_as_lag() {
    let folder = Folder::with_store();
    let options = json!({ "transaction": false, "timeout_ms": 1 });
    let mut billing = Application::start_with(&folder, &options);
    send(&folder, "a1");
    billing.read();
    let port = listening_port(&billing.relay);
    until("the subscriber lags", || {
        let metrics = text(port, "/metrics");
        let name = "sendoff_subscriber_lag_seconds{subscriber=\"billing\"} ";
        let lag = metrics.lines().find_map(|line| line.strip_prefix(name));
        lag.is_some_and(|seconds| seconds.parse::<f64>().unwrap() > 1.0)
    });
}

/// A delivery that is suspected of a crash needs a write before its handler starts.
#[test]
fn a_slow_write_before_a_call_is_not_part_of_its_timeout() {
    let folder = crate::program::stores::postgres();
    folder.sql(
        "CREATE FUNCTION slow_suspect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF TG_OP = 'INSERT' THEN NEW.suspicion := 2;
             ELSIF NEW.suspicion > OLD.suspicion THEN PERFORM pg_sleep(7); END IF;
             RETURN NEW;
         END $$;
         CREATE TRIGGER slow BEFORE INSERT OR UPDATE ON sendoff_outbox_delivery
             FOR EACH ROW EXECUTE FUNCTION slow_suspect()",
    );
    let options = json!({ "transaction": false, "timeout_ms": 3_000 });
    let mut billing = Application::start_with(&folder, &options);

    let sent_at = std::time::Instant::now();
    send(&folder, "a1");
    assert_eq!(billing.answer("applied"), "a1");

    assert!(sent_at.elapsed().as_secs() >= 7);
    assert!(!billing.relay.err().contains("handler_overdue"), "{}", billing.relay.err());
}

#[test]
fn running_again_frees_no_other_row_of_the_inbox() {
    let folder = postgres();
    run(&folder, "retention --keep 1h");
    let mut billing = Application::start(&folder);
    send(&folder, "a1");
    billing.answer("applied");
    await_counts(&folder, &[("pending", 0)]);
    folder.sql(
        "INSERT INTO sendoff_inbox (consumer, source, id)
         VALUES ('billing', 'shop', 'a1'), ('billing', 'shop', 'not-retained'), ('no-subscriber', 'shop', 'a1');
         SELECT sendoff_delivery_allow_again(consumer, source, id) FROM sendoff_inbox;
         DO $$ BEGIN ASSERT (SELECT count(*) FROM sendoff_inbox) = 2; END $$",
    );
}
