//! What the commands tell the person on call about an outbox with workers, relays or both.
//!
//! A test causes a condition, follows the advice for it, and sees it cured.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::http::{log_in, request, request_with, text_with};
use crate::program::monitoring::listening_port;
use crate::program::stores::on_each;
use crate::program::worker::{Application, TOKEN, await_counts, configure, run, send};

fn api(application: &Application, path: &str) -> Value {
    let bearer = format!("authorization: Bearer {TOKEN}\r\n");
    request_with(listening_port(&application.relay), "GET", path, &bearer, b"").value
}

fn page(application: &Application, path: &str) -> String {
    let port = listening_port(&application.relay);
    text_with(port, &format!("/console{path}"), &log_in(port, TOKEN))
}

/// The headlines of all problems that `sendoff status` reports.
fn problems(folder: &Folder) -> Vec<String> {
    let status = run(folder, "status");
    let all = status["problems"].as_array().unwrap().iter();
    all.map(|problem| problem["summary"].as_str().unwrap().to_owned()).collect()
}

/// Runs the command that the advice suggests, which starts with these words.
fn follow(folder: &Folder, advice: &str, start: &str, flags: &str) {
    let mut commands = advice.split('`').filter_map(|part| part.strip_prefix("sendoff "));
    let command = commands.find(|command| command.starts_with(start));
    let command = command.unwrap_or_else(|| panic!("no `sendoff {start}` in {advice}"));
    run(folder, format!("{command} {flags}").trim_end());
}

#[test]
fn a_stopped_worker_is_never_to_be_replaced_by_a_relay() {
    on_each(|folder| {
        configure(folder, "");
        Application::start(folder).stop();
        send(folder, "a1");

        for command in [&["doctor"][..], &["status"], &["messages", "show", "a1"]] {
            let output = folder.run(command).out;
            let mut advice = output.lines().filter(|line| line.contains("sendoff relay"));

            assert!(output.to_lowercase().contains("start the application"), "{output}");
            assert!(advice.all(|line| line.contains("worker")), "{output}");
        }

        assert_eq!(Application::start(folder).answer("applied"), "a1");
    });
}

#[test]
fn the_message_that_blocks_a_key_is_named_until_it_is_discarded() {
    on_each(|folder| {
        configure(folder, "");
        let mut billing = Application::start(folder);
        let state = || run(folder, "subscribers")["subscribers"][0]["state"].take();

        send(folder, "a1 a2");
        assert_eq!(billing.answer("rejected"), "a1");
        await_counts(folder, &[("quarantined", 1), ("held", 1)]);

        // The message seems to have failed long ago.
        folder.sql(
            r#"UPDATE sendoff_outbox_delivery SET quarantined_at = 1, failures = '[{"at":1,"error":"no"}]'
                WHERE state = 'quarantined'"#,
        );
        until("the key is blocked", || state() == "key_blocked");
        assert_eq!(run(folder, "status")["health"]["message_id"], "a1");
        let findings = folder.run(&["doctor"]).out;
        assert!(findings.contains("has a blocked key: message a1 is quarantined"), "{findings}");

        run(folder, "messages discard --state quarantined --yes");
        assert_eq!(billing.answer("applied"), "a2");
        assert_eq!(state(), "ok");
    });
}

#[test]
fn a_restart_frees_the_key_of_a_handler_that_hangs() {
    let folder = Folder::with_store();
    let mut billing =
        Application::start_with(&folder, &json!({ "transaction": false, "timeout_ms": 1 }));

    send(&folder, "a1 a2");
    billing.next("deliver");
    until("the log names it", || billing.relay.err().contains("handler_overdue"));

    // The application never answers, so the worker gives it up in the end.
    until("the log names the silence", || billing.relay.err().contains("worker_lost"));
    drop(billing);

    let mut billing = Application::start(&folder);
    assert_eq!([billing.answer("applied"), billing.answer("applied")], ["a1", "a2"]);
    until("nothing is wrong", || problems(&folder).is_empty());
}

#[test]
fn a_message_without_a_subscriber_is_cured_by_subscribing() {
    on_each(|folder| {
        configure(folder, "");
        let billing = Application::start(folder);
        run(folder, "send --topic refunds.made --id r1 a-body");
        await_counts(folder, &[("quarantined", 1)]);

        let shown = folder.run(&["messages", "show", "r1"]).ok().out;
        assert!(shown.contains("no subscriber") && !shown.contains("sendoff relay"), "{shown}");
        billing.stop();

        let mut billing = Application::start_with(folder, &json!({ "topics": ["refunds.>"] }));
        assert_eq!(billing.answer("applied"), "r1");
        until("nothing is wrong", || problems(folder).is_empty());
    });
}

#[test]
fn an_aborted_message_is_not_to_be_retried() {
    let folder = Folder::with_store();
    let show = |id| folder.run(&["messages", "show", id]).ok().out;
    let mut billing = Application::start(&folder);

    send(&folder, "a1");
    billing.answer("rejected");
    await_counts(&folder, &[("quarantined", 1)]);
    billing.stop();
    send(&folder, "b1");
    run(&folder, "messages quarantine b1");
    assert!(show("a1").contains("messages retry") && show("b1").contains("messages retry"));

    let mut connection = rusqlite::Connection::open(folder.path("shop.db")).unwrap();
    let transaction = connection.transaction().unwrap();
    for id in ["a1", "b1"] {
        assert!(sendoff_core::Outbox::new("shop").abort_blocking(&transaction, id).unwrap());
    }
    transaction.commit().unwrap();

    for shown in [show("a1"), show("b1")] {
        assert!(shown.contains("has aborted it") && !shown.contains("retry"), "{shown}");
    }
    follow(&folder, &show("b1"), "messages discard", "--yes");
    let _billing = Application::start(&folder);
    until("it is skipped", || show("a1").contains("outcome  skipped"));
}

#[test]
fn a_barrier_names_its_quarantined_continuation() {
    on_each(|folder| {
        configure(folder, "");
        let mut billing = Application::start(folder);
        let why = || folder.run(&["barrier", "why", "import"]).ok().out;

        folder.create("import", &["row"], &["--continue-with", "orders.imported"]);
        folder.barrier(&["ack", "import", "row"]).ok();
        let continuation = billing.answer("rejected");
        await_counts(folder, &[("quarantined", 1)]);

        let id = continuation.as_str().unwrap();
        let note = format!("{id} of orders.imported is quarantined in the subscriber billing");
        assert!(why().contains(&note), "{}", why());
        let failed = api(&billing, "/v1/barriers/import/why")["failed_continuations"].take();
        assert_eq!((&failed[0]["id"], &failed[0]["state"]), (&continuation, &json!("quarantined")));

        run(folder, "messages retry --state quarantined --yes");
        billing.answer("applied");
        assert!(!why().contains("quarantined"), "{}", why());
    });
}

#[test]
fn a_long_stack_keeps_the_applications_frame() {
    let folder = Folder::with_store();
    let mut billing = Application::start(&folder);
    let library = "/venv/lib/site-packages/sqlalchemy/orm/session.py:4 in flush\n";
    let stack = format!("{}/app/billing.py:7 in bill", library.repeat(100));

    send(&folder, "a1");
    let id = billing.next("deliver")["id"].take();
    billing.write(&json!({ "type": "result", "id": id, "outcome": "rejected", "stack": stack }));
    await_counts(&folder, &[("quarantined", 1)]);

    let shown = folder.run(&["messages", "show", "a1"]).ok().out;
    assert!(shown.contains("/app/billing.py:7 in bill"), "{shown}");
}

#[test]
fn an_outbox_without_subscribers_is_cured_by_a_relay() {
    let folder = Folder::with_store();
    send(&folder, "a1");

    let health = run(&folder, "status")["health"].take();
    assert_eq!(health["summary"], "No worker or relay is running");
    follow(&folder, health["advice"].as_str().unwrap(), "relay", "--once --to file:out.jsonl");

    assert_eq!(run(&folder, "status")["pending"], 0);
}

#[test]
fn a_stopped_application_is_one_problem() {
    let folder = Folder::with_store();
    configure(&folder, "");
    Application::start(&folder).stop();
    assert_eq!(problems(&folder), ["No worker or relay is running"]);

    let _billing = Application::start(&folder);
    until("nothing is wrong", || problems(&folder).is_empty());
}

#[test]
fn the_removal_of_a_target_is_explained_only_while_nothing_publishes_to_it() {
    on_each(|folder| {
        configure(folder, "");
        let subscribers = || folder.run(&["subscribers"]).ok().out;
        let suggests_removal = || subscribers().contains("subscribers remove sendoff.relay");
        let publish = |total: u64| {
            run(folder, "send --topic audit.order a-body");
            until("the relay publishes", || run(folder, "status")["published"] == total);
        };

        // A worker that ran alone would quarantine the message, which counts as retrying once it is requeued.
        let relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
        publish(1);

        let billing = Application::start(folder);
        publish(2);
        assert!(!suggests_removal(), "{}", subscribers());

        relay.signal(Signal::TERM);
        relay.wait().ok();
        until("the target is missed", suggests_removal);
        run(folder, "send --topic audit.order a-body");
        let health = || api(&billing, "/v1/status")["health"].take();
        until("the worker misses it", || health()["summary"] == "Messages wait for a target");
        assert_eq!(run(folder, "status")["retrying"], 0);

        follow(folder, health()["advice"].as_str().unwrap(), "subscribers remove", "");
        until("nothing waits", || run(folder, "status")["pending"] == 0);
        assert!(!suggests_removal(), "{}", subscribers());
    });
}

#[test]
fn a_worker_with_a_target_of_its_own_is_not_told_to_remove_it() {
    let folder = Folder::with_store();
    configure(&folder, "to = 'file:out.jsonl'");
    let billing = Application::start(&folder);

    until("it has the target", || api(&billing, "/v1/workers")["workers"][0]["target"].is_string());
    let subscribers = folder.run(&["subscribers"]).ok().out;
    assert!(!subscribers.contains("sendoff.relay"), "{subscribers}");
}

#[test]
fn a_failing_task_is_named_and_its_quarantine_frees_the_key() {
    on_each(|folder| {
        configure(folder, "");
        let mut billing = Application::start_with(folder, &json!({ "backoff_first_ms": 600_000 }));
        run(
            folder,
            "send --topic orders.placed --key a --id a1 --header sendoff-task=shop.<bill> x",
        );
        send(folder, "a2");
        assert_eq!(billing.answer("failed"), "a1");
        await_counts(folder, &[("retrying", 1), ("held", 1)]);

        let shown = folder.run(&["messages", "show", "a1"]).ok().out;
        let listed = folder.run(&["messages", "list"]).ok().out;
        assert!(shown.contains("task     shop.<bill>\n"), "{shown}");
        assert_eq!(listed.matches("shop.<bill>").count(), 1, "{listed}");
        for path in ["/messages", "/messages?id=a1", "/subscribers?name=billing"] {
            until(path, || page(&billing, path).contains("shop.&lt;bill&gt;"));
        }

        follow(folder, &shown, "messages quarantine", "");
        assert_eq!(billing.answer("applied"), "a2");
    });
}

#[test]
fn every_problem_is_listed_until_it_is_cured() {
    let folder = Folder::with_store();
    configure(&folder, "");
    let mut billing = Application::start(&folder);
    send(&folder, "a1");
    assert_eq!(billing.answer("rejected"), "a1");
    run(&folder, "pause --topic audit.order");

    let both = ["1 message in quarantine", "1 active pause"];
    until("status has both", || problems(&folder) == both);
    assert!(folder.run(&["status"]).ok().out.contains("also         1 active pause\n"));
    until("the overview has both", || {
        let overview = page(&billing, "");
        both.iter().all(|problem| overview.contains(problem))
    });
    until("the list has the error", || {
        page(&billing, "/subscribers").contains("no &lt;amount&gt;")
    });

    run(&folder, "resume --all");
    follow(&folder, &folder.run(&["messages", "show", "a1"]).ok().out, "messages retry", "");
    assert_eq!(billing.answer("applied"), "a1");
    until("nothing is wrong", || problems(&folder).is_empty());
}

#[test]
fn each_live_worker_is_listed_with_its_running_handlers() {
    on_each(|folder| {
        configure(folder, "");
        let mut billing = Application::start(folder);
        send(folder, "a1");
        billing.next("deliver");
        let email =
            Application::start_with(folder, &json!({ "name": "email", "topics": ["mail"] }));
        let workers = || {
            let answer = api(&billing, "/v1/workers");
            let all = answer["workers"].as_array().unwrap().iter();
            let mut rows =
                Vec::from_iter(all.map(|one| format!("{} {}", one["subscribers"], one["running"])));
            rows.sort();
            rows
        };

        until("both are listed", || workers() == [r#"["billing"] 1"#, r#"["email"] 0"#]);
        assert!(page(&billing, "/workers").contains("/subscribers?name=email"));

        email.stop();
        until("one is left", || workers() == [r#"["billing"] 1"#]);
    });
}

#[test]
fn a_console_that_is_off_names_the_missing_token() {
    let folder = Folder::with_store();
    configure(&folder, "to = 'file:out.jsonl'");
    let relay = folder.start(&["relay", "--listen", "127.0.0.1:0", "--log-format", "json"]);

    for path in ["/console", "/console/", "/console/messages"] {
        let (status, problem) = request(listening_port(&relay), "GET", path, b"");
        assert_eq!((status, &problem["code"]), (404, &json!("no_route")));
        assert!(problem["detail"].as_str().unwrap().contains("SENDOFF_ADMIN_OPERATOR_TOKENS"));
    }
}
