//! Each command, setting and sweep that looks at a message's topic, key or presence, with a subscriber.

use serde_json::json;

use crate::program::folder::{Folder, until};
use crate::program::http;
use crate::program::monitoring::listening_port;
use crate::program::stores::{on_each, on_each_with_retention};
use crate::program::worker::{Application, await_counts, configure, run, send};

/// `a1` is quarantined, and holds back `a2` and `a3`.
fn blocked(folder: &Folder) -> Application {
    let mut application = Application::start(folder);
    send(folder, "a1 a2 a3");
    assert_eq!(application.answer("rejected"), "a1");
    await_counts(folder, &[("quarantined", 1), ("held", 2), ("pending", 0)]);
    application
}

fn listed(folder: &Folder, filter: &str) -> String {
    let page = run(folder, &format!("messages list {filter}"));
    Vec::from_iter(
        page["messages"].as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap()),
    )
    .join(" ")
}

#[test]
fn commands_find_deliveries_and_act_on_them() {
    on_each(|folder| {
        let mut application = blocked(folder);
        for (flag, name) in [("topic", "orders.*"), ("key", "a"), ("source", "shop")] {
            for (prefix, ids) in
                [("", "a1 a2 a3"), ("_subscriber.billing.", "a1 a2 a3"), ("_subscriber.email.", "")]
            {
                assert_eq!(
                    listed(folder, &format!("--{flag} {prefix}{name}")),
                    ids,
                    "{flag} {prefix}"
                );
            }
        }
        assert_eq!(listed(folder, "--state held --limit 1"), "a2");
        for (command, shown) in [
            ("messages count", "billing.orders.placed"),
            ("messages show a2 --bodies", "YS1ib2R5"),
            ("messages show a2", "\"a1\""),
            ("quarantine list", "no <amount>"),
            ("status", "\"a1\""),
            ("doctor", "1 in quarantine"),
        ] {
            let output = folder.run(&Vec::from_iter(command.split(' ').chain(["--json"])));
            assert!(output.out.contains(shown), "{command}: {output:?}");
        }
        run(folder, "messages quarantine a2 --yes");
        run(folder, "messages discard a1 --yes");
        assert_eq!(application.answer("applied"), "a3");
        run(folder, "messages requeue --all");
        assert_eq!(application.answer("applied"), "a2");
    });
}

#[test]
fn pauses_stop_deliveries_that_exist_already() {
    on_each(|folder| {
        let mut application = blocked(folder);
        for scope in ["--topic orders.*", "--key _subscriber.billing.a", "--target billing"] {
            assert_eq!(
                folder.run(&Vec::from_iter(format!("pause {scope}").split(' '))).ok().err,
                ""
            );
            run(folder, "messages retry a1 --yes");
            await_counts(folder, &[("paused", 1), ("held", 2)]);
            run(folder, &format!("resume {scope}"));
            assert_eq!(application.answer("rejected"), "a1");
            await_counts(folder, &[("quarantined", 1)]);
        }
    });
}

#[test]
fn a_call_works_with_routes_pauses_and_barriers() {
    on_each(|folder| {
        configure(
            folder,
            "[target.log]\nto = 'file:out.jsonl'\n[[route]]\ntopics = '>'\ntarget = 'log'",
        );
        let mut application = Application::start_with(
            folder,
            &json!({ "transaction": false, "backoff_first_ms": 1 }),
        );
        run(folder, "pause --target billing");
        send(folder, "a1 a2");
        await_counts(folder, &[("paused", 1), ("held", 1), ("pending", 0)]);
        assert_eq!(folder.deliveries("out.jsonl").len(), 2);
        run(folder, "resume --target billing");
        let answered = ["failed", "applied", "applied"].map(|outcome| application.answer(outcome));
        assert_eq!(answered, ["a1", "a1", "a2"]);

        folder.create("batch", &["a"], &["--continue-with", "orders.done"]);
        folder.barrier(&["ack", "batch", "a"]).ok();
        assert_eq!(application.handle("applied")["topic"], "orders.done");
        await_counts(folder, &[("pending", 0), ("held", 0)]);
        assert_eq!(folder.deliveries("out.jsonl").len(), 3);
    });
}

#[test]
fn alerts_metrics_and_stalls_count_deliveries() {
    on_each(|folder| {
        configure(
            folder,
            "[relay]\nalert_every = '100ms'\nalert_held = 2\nalert_age = '1s'\nbackoff_first = '60s'",
        );
        let mut application = blocked(folder);
        let metrics = http::text(listening_port(&application.relay), "/metrics");
        assert!(
            metrics.lines().any(|line| line.contains("held") && line.ends_with(" 2")),
            "{metrics}"
        );
        for id in ["b1", "c1"] {
            send(folder, id);
            application.answer("failed");
        }
        for logged in
            [r#""alert":"held""#, r#""alert":"quarantined""#, "lagging", "billing keeps failing"]
        {
            until(logged, || application.relay.err().contains(logged));
        }
        application.stop();
        run(folder, "messages discard a1 --yes");
        until("it is stalled", || folder.run(&["status"]).out.contains("billing has no worker"));
    });
}

#[test]
fn policies_apply_with_or_without_the_prefix() {
    for table in [
        "[relay]",
        "[[relay.override]]\ntopics = 'orders.*'",
        "[[relay.override]]\ntopics = '_subscriber.billing.>'",
    ] {
        let folder = Folder::with_store();
        configure(&folder, &format!("{table}\nhold = 'none'\nattempts_max = 1"));
        send(&folder, "a1 a2");
        let mut application = Application::start(&folder);
        assert_eq!(["failed", "applied"].map(|outcome| application.answer(outcome)), ["a1", "a2"]);
        await_counts(&folder, &[("quarantined", 1), ("pending", 0)]);
    }
}

#[test]
fn a_delayed_message_can_be_cancelled_or_hastened() {
    on_each(|folder| {
        let mut application = Application::start(folder);
        for (id, action) in [("a1", "cancel"), ("a2", "retry")] {
            run(
                folder,
                &format!(
                    "send --topic orders.placed --key a --id {id} --at 2099-01-01T00:00:00Z x"
                ),
            );
            run(folder, &format!("messages {action} {id} --yes"));
        }
        assert_eq!(application.answer("applied"), "a2");
    });
}

#[test]
fn a_resend_reaches_a_new_subscriber_and_is_a_duplicate_for_the_old_one() {
    on_each_with_retention(|folder| {
        configure(folder, "");
        run(folder, "retention --keep 1d");
        let mut billing = Application::start(folder);
        send(folder, "a1");
        billing.answer("applied");
        folder.sql(
            "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('billing', 'shop', 'a1')",
        );
        await_counts(folder, &[("pending", 0)]);
        let mut email = Application::start_with(folder, &json!({ "name": "email" }));
        run(folder, "messages resend a1 --yes");
        assert_eq!(email.answer("applied"), "a1");
        until("it is reported", || billing.relay.err().contains(r#""event":"duplicate""#));
    });
}

#[test]
fn an_expired_barrier_is_kept_until_its_continuation_is_handled() {
    on_each(|folder| {
        let mut application = Application::start(folder);
        folder.create("batch", &["a"], &["--continue-with", "orders.done"]);
        folder.barrier(&["ack", "batch", "a"]).ok();
        application.answer("rejected");
        await_counts(folder, &[("quarantined", 1), ("pending", 0)]);
        application.stop();
        folder.create("unused", &["a"], &[]);
        let past =
            if folder.store().starts_with("postgres") { "created_at" } else { "created_at + 1" };
        folder.sql(&format!("UPDATE sendoff_barrier SET expires_at = {past}"));
        let _application = Application::start(folder);
        until("the sweep has run", || folder.barrier(&["status", "unused"]).code != 0);
        assert_eq!(folder.state("batch")["dispatched"], false);
    });
}

#[test]
fn a_removed_subscriber_or_topic_loses_no_delivery() {
    on_each(|folder| {
        blocked(folder).stop();
        run(folder, "subscribers remove billing");
        run(folder, "messages retry a1 --yes");
        let deployed = Application::start_with(folder, &json!({ "topics": ["users.>"] }));
        await_counts(folder, &[("quarantined", 3)]);
        deployed.stop();
        let mut rolled_back = Application::start(folder);
        assert_eq!([(); 3].map(|()| rolled_back.answer("applied")), ["a1", "a2", "a3"]);
    });
}

#[test]
fn the_sweep_frees_a_key_whose_first_delivery_was_deleted_by_hand() {
    on_each(|folder| {
        blocked(folder).stop();
        folder.sql("DELETE FROM sendoff_outbox_delivery WHERE id = 'a1'");
        assert_eq!(Application::start(folder).answer("applied"), "a2");
    });
}

#[test]
fn a_misspelt_subscriber_or_state_gets_a_hint() {
    let folder = Folder::with_store();
    Application::start(&folder).stop();

    for (name, has_hint) in [("biling", true), ("billing", false), ("billing:give-up", false)] {
        let output = folder.run(&["messages", "retry", "--subscriber", name, "--yes"]).ok();
        assert_eq!(output.out.contains("no subscriber is named"), has_hint, "{output:?}");
    }

    let error = folder.run(&["messages", "list", "--state", "failed"]).err;
    for state in ["quarantined", "published", "running", "ended", "superseded"] {
        assert!(error.contains(state), "{error}");
    }
}
