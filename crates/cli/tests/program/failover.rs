//! Everything that holds PostgreSQL connections moves to a promoted standby without a restart.

use std::sync::Arc;
use std::time::Instant;

use sendoff_brokers::nats::{NatsSubscription, SubscriptionOptions};
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{Nats, Outage, Postgres, Standby};
use sendoff_core::consumer::ConsumerSettings;
use sendoff_core::inbox::ConsumerName;
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use tokio::runtime::Runtime;

use crate::program::folder::{Folder, until};
use crate::program::serve::Server;

fn consumer(url: &str, stream: &str) -> Runtime {
    let runtime = Runtime::new().unwrap();
    let (url, stream) = (url.to_owned(), stream.to_owned());
    runtime.spawn(async move {
        let name = ConsumerName::new("billing").unwrap();
        let store = Arc::new(PostgresStore::new(&url, PostgresOptions::default()).unwrap());
        let steps = store.steps(2, |transaction, message| {
            Box::pin(async move {
                transaction.execute("INSERT INTO applied VALUES ($1)", &[&message.id()]).await?;
                Ok(())
            })
        });
        let from = NatsSubscription::new(&stream, &name, SubscriptionOptions::default()).unwrap();
        let settings = ConsumerSettings::default();
        let consumer = sendoff_core::Consumer::new(&name, Arc::new(from), store, steps, settings);
        consumer.unwrap().run(std::future::pending()).await.unwrap();
    });
    runtime
}

/// Gives every process work on `server`, and waits for it to be done there.
fn all_work_on(server: &Postgres, folder: &Folder, serve: &Server, id: &str) {
    let started = Instant::now();
    let send =
        format!("INSERT INTO sendoff.outbox (id, source, topic) VALUES ('{id}', 's', 'a.b')");
    for database in ["postgres", "scripts"] {
        server.execute(database, &send).unwrap();
    }
    let row = "INSERT INTO babelqueue_outbox (queue, body) VALUES ('q', '{}')";
    server.execute("postgres", row).unwrap();
    let create = ["barrier", "create", id, "--members-file", "members"];
    folder.write("members", "m");
    folder.run_with(&create, &[("SENDOFF_STORE", &server.url())]).ok();
    // Only reads, which a read-only server never rejects.
    until("serve reads", || serve.call("GET", &format!("/v1/barriers/{id}"), "").status == 200);
    println!("{id}: serve after {:?}", started.elapsed());
    for (who, database, done) in [
        ("relay", "postgres", "count(*) = 0 FROM sendoff.outbox"),
        ("external table", "postgres", "every(status <> 'pending') FROM babelqueue_outbox"),
        ("host", "scripts", "count(*) = 0 FROM sendoff.outbox"),
        ("consumer", "postgres", &format!("count(*) = 1 FROM applied WHERE id = '{id}'")),
    ] {
        until(who, || server.execute(database, &format!("SELECT {done}")).unwrap().trim() == "t");
        println!("{id}: {who} after {:?}", started.elapsed());
    }
}

fn survives(outage: Outage) {
    let (folder, nats) = (Folder::new(), Nats::start().unwrap());
    let mut primary = Postgres::start().unwrap();
    let scripts = primary.create_database("scripts").unwrap();
    for (url, layout) in [(scripts, "none"), (primary.url(), "none"), (primary.url(), "babelqueue")]
    {
        folder.run(&["migrate", "--store", &url, "--layout", layout]).ok();
    }
    primary.execute("postgres", "CREATE TABLE applied (id text)").unwrap();
    let standby = Standby::start(&primary).unwrap();
    // Longer than the test waits, so that recovery cannot depend on it.
    let url = format!("{}?connect_timeout=100", standby.url("postgres"));
    let stream = format!("{}/SHOP?create=true", nats.url());
    let host = "queue.url = 'store:'\ntenant.a = { scripts = 'a', queue = true }";
    folder.write("host.toml", format!("db.url = '{}'\n{host}", standby.url("scripts")));
    std::fs::create_dir(folder.path("a")).unwrap();
    folder.write("a/default.lua", "function on_queue() native.db.put('k', { n = 1 }) end");
    folder.write("table.toml", "source = 'shop'\nlayout.name = 'babelqueue'");
    let _running = (
        folder.start(&["relay", "--store", &url, "--to", &stream]),
        folder.start(&["relay", "--store", &url, "--to", "stdout:", "--config", "table.toml"]),
        folder.start(&["host", "--config", "host.toml"]),
        consumer(&url, &stream),
    );
    let serve = Server::start(&folder, &["--store", &url]);
    all_work_on(&primary, &folder, &serve, "before");
    standby.take_over(&mut primary, outage).unwrap();
    all_work_on(&standby.server, &folder, &serve, "after");
    // A new process gets past the first host too.
    folder.run(&["show", "after", "--store", &url]).ok();
    if outage == Outage::Frozen {
        primary.resume().unwrap();
    }
}

#[test]
fn every_process_leaves_a_primary_that_stays_up_read_only() {
    survives(Outage::ReadOnly);
}

#[test]
fn every_process_leaves_a_primary_that_stops_responding() {
    for outage in [Outage::Frozen, Outage::CutOff, Outage::Killed].into_iter().take(scaled(1, 3)) {
        survives(outage);
    }
}
