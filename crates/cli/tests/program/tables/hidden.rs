//! Rows that an imported layout would pass over.

use super::{Database, KINDS};
use crate::program::folder::{Process, until};
use crate::program::http;
use crate::program::monitoring::listening_port;

/// Imports a table that has these rows of `id`, `status` and `created_at`. Returns the notes too.
fn imported(kind: &str, rows: &str) -> (Database, String) {
    let database = Database::new(
        kind,
        &format!(
            "CREATE TABLE outbox (id int PRIMARY KEY, topic varchar(9) DEFAULT 't', payload text,
               status varchar(9) NOT NULL DEFAULT 'NEW', created_at timestamp NULL,
               sent_at timestamp NULL, available_at timestamp NULL);
             INSERT INTO outbox (id, status, created_at) VALUES {rows}"
        ),
    );
    let output = database.import("outbox", &[]).ok();
    database.folder.write("sendoff.toml", output.out);
    (database, output.err)
}

#[test]
fn every_command_reports_rows_that_a_drained_table_did_not_show() {
    for kind in KINDS {
        let (database, _) = imported(kind, "(1, 'SENT', NULL)");
        assert_eq!(database.run(&["status", "--json"]).json()["health"]["grade"], "ok");
        database.execute(
            "INSERT INTO outbox (id, status, sent_at, available_at) VALUES (2, 'RETRYING', NULL, NULL),
               (3, 'NEW', '2020-01-01 00:00:00', NULL), (4, 'NEW', NULL, '2037-01-01 00:00:00')",
        );
        let (status, once) =
            (database.run(&["status"]).ok(), database.run(&["relay", "--once"]).ok());
        for said in [&status.out, &once.err, &database.run(&["doctor"]).out] {
            let causes = "1 whose status is RETRYING, 1 held back by sent_at";
            assert!(said.contains(causes), "{kind}: {said}");
        }
        assert!(
            status.out.contains("delayed by available_at") && once.err.contains("available_at")
        );
        assert!(once.out.contains("; 2 hidden"), "{once:?}");
        assert_eq!(database.run(&["status", "--json"]).json()["health"]["cause"], "hidden");
        assert_eq!(database.run(&["show", "2", "--json"]).json()["messages"][0]["state"], "hidden");
    }
}

#[test]
fn a_running_relay_reports_a_hidden_row_until_it_is_corrected() {
    let (database, _) = imported("sqlite", "(1, 'SENT', NULL)");
    let token = "0123456789abcdef0123456789abcdef";
    let mut relay =
        database.folder.command(&["relay", "--listen=127.0.0.1:0", "--log-format=json"]);
    relay.env("SENDOFF_RELAY_ALERT_EVERY", "100ms");
    relay.env("SENDOFF_ADMIN_READ_TOKENS", format!("ada:{token}"));
    let relay = Process::spawn(relay);
    let port = listening_port(&relay);
    let counts = |count: u32| {
        let line = format!("sendoff_outbox_hidden_messages {count}\n");
        until(&line, || http::text(port, "/metrics").contains(&line));
    };
    counts(0);
    database.execute("INSERT INTO outbox (id, status) VALUES (2, 'RETRYING')");
    counts(1);
    until("it is logged", || relay.err().contains("whose status is RETRYING"));
    let authorization = format!("Authorization: Bearer {token}\r\n");
    let status = http::request_with(port, "GET", "/v1/status", &authorization, b"").value;
    assert_eq!(status["health"]["cause"], "hidden", "{status}");
    database.execute("UPDATE outbox SET status = 'NEW' WHERE id = 2");
    counts(0);
    let log = relay.err();
    assert_eq!(log.matches("whose status is RETRYING").count(), 1, "{log}");
}

#[test]
fn old_dead_rows_raise_no_alarm_but_later_ones_do() {
    for (kind, dead) in KINDS.into_iter().zip(["DEAD", "FAILED", "FAILED"]) {
        let old = "'2020-01-01 00:00:00'";
        let rows = format!("(1, '{dead}', {old}), (2, 'SENT', {old}), (3, 'NEW', {old})");
        let (database, notes) = imported(kind, &rows);
        assert!(notes.contains("1 row that the old relay gave up on"), "{kind}: {notes}");
        database.run(&["relay", "--once"]).ok();
        assert_eq!(database.run(&["status", "--json"]).json()["health"]["grade"], "ok");
        database.execute(&format!("UPDATE outbox SET status = '{dead}' WHERE id = 3"));
        assert_eq!(database.run(&["relay", "--once"]).code, 3);
    }
}

#[test]
fn a_failed_row_that_is_recent_or_follows_a_pending_one_stays_quarantined() {
    for rows in ["(1, 'FAILED', datetime('now', '+1 hour'))", "(1, 'NEW', NULL), (2, 'DEAD', NULL)"]
    {
        let (database, notes) = imported("sqlite", rows);
        assert!(notes.contains("exits with 3"), "{notes}");
        assert_eq!(database.run(&["relay", "--once"]).code, 3);
    }
}
