//! Messages that must not become deliveries, and what becomes of them instead.

use serde_json::{Value, json};

use crate::program::folder::Folder;
use crate::program::stores::on_each;
use crate::program::worker::{Application, await_counts, configure, run};

fn quarantined(folder: &Folder, reason: &str) -> Vec<Value> {
    let list = run(folder, &format!("messages list --state quarantined --reason {reason}"));
    list["messages"].as_array().unwrap().iter().map(|message| message["id"].clone()).collect()
}

#[test]
fn a_sender_makes_no_tick_or_give_up_delivery_but_a_copy_still_runs() {
    on_each(|folder| {
        configure(folder, "");
        let schedule =
            json!({ "name": "purge", "topics": [], "schedule": { "cron": "0 3 29 FEB *" } });
        let purge = Application::start_with(folder, &schedule);
        let mut billing = Application::start(folder);

        for (id, prefix, topic) in [
            ("reserved", "", "$sendoff.tick"),
            ("tick", "_subscriber.purge.", "$sendoff.tick"),
            ("early", "_subscriber.not-deployed.", "$sendoff.tick"),
            ("other", "_subscriber.purge.", "orders.placed"),
            ("give-up", "_subscriber.billing:give-up.", "orders.placed"),
            ("copy", "_subscriber.billing.", "orders.placed"),
        ] {
            folder.sql(&format!(
                "INSERT INTO sendoff_outbox (id, source, topic) VALUES ('{id}', '{prefix}shop', '{prefix}{topic}')"
            ));
        }

        let copy = billing.handle("applied");
        assert_eq!([&copy["id"], &copy["topic"]], ["copy", "orders.placed"]);

        await_counts(folder, &[("quarantined", 5)]);
        assert_eq!(quarantined(folder, "permanent"), ["reserved"]);
        assert_eq!(quarantined(folder, "no_route"), ["tick", "early", "other", "give-up"]);
        assert!(!purge.relay.out().contains("messages"), "{}", purge.relay.out());
    });
}

#[test]
fn a_deploy_requeues_an_unsubscribed_topic_under_either_reason() {
    on_each(|folder| {
        configure(folder, "");
        let before = Application::start(folder);
        run(folder, "send --topic refunds.asked --key k --id old x");
        run(folder, "send --topic refunds.asked --key k --id new x");
        await_counts(folder, &[("quarantined", 2)]);
        assert_eq!(quarantined(folder, "no_route"), ["old", "new"]);
        before.stop();

        // Releases up to 0.1.5 stored this reason.
        folder.sql("UPDATE sendoff_outbox SET quarantine_reason = 'permanent' WHERE id = 'old'");

        let mut after = Application::start_with(folder, &json!({ "topics": ["refunds.>"] }));
        assert_eq!(after.answer("applied"), "old");
        assert_eq!(after.answer("applied"), "new");
        await_counts(folder, &[("quarantined", 0)]);
    });
}
