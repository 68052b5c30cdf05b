//! The subcommands and the console on Sendoff's own tables in MySQL.

use rustix::process::Signal;
use sendoff_conformance::servers::{MySql, fresh_mysql_database};

use super::{Shop, ids};
use crate::program::folder::until;
use crate::program::http;
use crate::program::serve::Server;

#[test]
fn messages_are_sent_shown_and_relayed_after_a_migration() {
    let shop = Shop::new(fresh_mysql_database().unwrap(), "");
    let error = shop.folder.run(&["status", "--json"]).error();
    assert_eq!(error["kind"], "schema_missing");
    assert!(error["next"].as_str().unwrap().contains("`sendoff migrate`"), "{error}");
    assert_eq!(shop.json("migrate")["from"], 0);
    let second = shop.json("migrate");
    assert_eq!(second["from"], second["version"]);

    shop.json("send --topic t --key k --id one first");
    let again = shop.folder.run(&["send", "--topic", "t", "--id", "one", "--json", "again"]);
    assert_eq!(again.error()["kind"], "duplicate");
    shop.json("send --topic t --key k --id ONE second");
    assert_eq!(shop.json("show ONE")["messages"][0]["place"], "ready");
    shop.json("relay --once");
    assert_eq!(ids(&shop.delivered()), ["one", "ONE"]);
    let status = shop.json("status");
    assert_eq!((&status["pending"], &status["published"]), (&0.into(), &2.into()));
}

/// An undecodable message, a later one with its key, and one with another key.
fn with_a_quarantined_message() -> Shop {
    let shop = Shop::migrated();
    shop.sql(
        "INSERT INTO sendoff_outbox (id, source, topic, `key`, headers) VALUES \
             ('odd-one', 'shop', 't', 'ada', '[3]'), ('next-one', 'shop', 't', 'ada', NULL), \
             ('other', 'shop', 't', 'bob', NULL)",
    );
    assert_eq!(shop.code("relay --once"), 3);
    shop
}

#[test]
fn a_quarantined_message_holds_its_key_until_it_is_requeued() {
    let shop = with_a_quarantined_message();
    let listed = &shop.json("quarantine list")["messages"][0];
    assert_eq!((&listed["reason"], &listed["holds"]), (&"undecodable".into(), &1.into()));
    assert_eq!(shop.json("show next-one")["messages"][0]["held_behind"], "odd-one");
    shop.sql("UPDATE sendoff_outbox SET headers = '{}'");
    assert_eq!(shop.json("quarantine requeue odd-one")["messages"], 1);
    shop.json("relay --once");
    assert_eq!(ids(&shop.delivered()), ["other", "odd-one", "next-one"]);
}

#[test]
fn every_console_page_shows_the_store() {
    const TOKEN: &str = "an-operator-token-of-the-tests";
    let shop = with_a_quarantined_message();
    shop.folder.create("open-barrier", &["a-member"], &[]);
    shop.json("pause --topic paused-topic");
    let tokens = format!("ops:{TOKEN}");
    let server =
        Server::start_with(&shop.folder, &[], &[("SENDOFF_ADMIN_OPERATOR_TOKENS", &tokens)]);
    let port = server.port;
    let form = "content-type: application/x-www-form-urlencoded\r\norigin: http://localhost\r\n";
    let token = format!("token={TOKEN}");
    let (head, _) = http::exchange(port, "POST", "/console/login", form, token.as_bytes());
    let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
    let cookie = format!("cookie: {}\r\n", cookie.unwrap().split(';').next().unwrap());
    for (path, expected) in [
        ("", "No worker or relay is running"),
        ("/messages", "next-one"),
        ("/messages?id=odd-one", "undecodable"),
        ("/quarantine", "odd-one"),
        ("/barriers", "open-barrier"),
        ("/barriers?id=open-barrier", "a-member"),
        ("/pauses", "paused-topic"),
        ("/doctor", "schema"),
    ] {
        let page = http::text_with(port, &format!("/console{path}"), &cookie);
        assert!(page.contains(expected), "{path}: {page}");
    }
    server.stop();
}

#[test]
fn a_relay_outlasts_crashes_of_the_server_and_never_shows_the_password() {
    let mut server = MySql::start_with(&["--innodb-flush-log-at-trx-commit=2"]).unwrap();
    let url = server.create_database("shop").unwrap();
    Shop::new(url.clone(), "").json("migrate");
    let user = "CREATE USER teller IDENTIFIED BY 'hidden-word'; GRANT ALL ON shop.* TO teller";
    server.execute("shop", user).unwrap();
    let wrong = url.replace("root@", "teller:hidden-typo@");
    let refused = Shop::new(wrong, "").folder.run(&["relay"]);
    assert!(refused.code == 1 && !refused.err.contains("hidden-"), "{refused:?}");

    let shop = Shop::new(url.replace("root@", "teller:hidden-word@"), "");
    let doctor = shop.folder.run(&["doctor"]);
    assert!(doctor.out.contains("innodb_flush_log_at_trx_commit"), "{doctor:?}");
    shop.json("send --topic t one");
    let arrived = |body: &str| {
        let text = std::fs::read_to_string(shop.folder.path("out.jsonl")).unwrap_or_default();
        text.contains(&format!(r#""body":"{body}""#))
    };
    server.execute("shop", "FLUSH ENGINE LOGS").unwrap();
    server.kill().unwrap();
    let relay = shop.folder.start(&["relay"]);
    until("it reports that it is not ready", || relay.err().contains("not ready"));
    server.restart().unwrap();
    until("the first message has arrived", || arrived("one"));

    server.kill().unwrap();
    until("it reports the failure", || relay.err().contains("the store failed"));
    server.restart().unwrap();
    shop.json("send --topic t two");
    until("the second message has arrived", || arrived("two"));
    relay.signal(Signal::TERM);
    let output = relay.wait().ok();
    assert!(!format!("{output:?}{doctor:?}").contains("hidden-"), "{output:?}");
}
