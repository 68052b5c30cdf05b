//! Validation of an engine's statements, their parameters and their result columns.

use std::sync::Arc;

use sendoff::ErrorKind;
use sendoff::memory::MemoryPublisher;
use sendoff::relay::{RowLockRelay, RowLockSettings};
use sendoff_core::store::MessageRows;
use sendoff_stores::Engine;

use crate::tables::fixture::{Database, Table, until};
use crate::tables::running::{run, settings};

on_both!(
    each_undefined_statement_and_wrong_parameter_is_named,
    an_engine_runs_on_the_users_own_table,
    a_result_of_the_wrong_shape_fails_the_first_claim_and_says_so,
    verify_says_what_is_wrong_with_every_statement,
    an_engine_that_cannot_count_says_so,
);

fn rows() -> MessageRows {
    MessageRows::of_source("shop")
}

/// Statements on a table `letters`, for either database.
fn engine(db: &Database) -> Engine {
    let lock = if db.is_postgres() { " FOR UPDATE SKIP LOCKED" } else { "" };
    Engine {
        emit: "INSERT INTO letters (about, text, origin) VALUES (:id, :data, CAST(:source AS text) || CAST(:header AS text))".into(),
        claim_row: format!(
            "SELECT no AS seq, no AS id, about AS topic, text AS body FROM letters \
              WHERE gone IS NULL AND why IS NULL ORDER BY no LIMIT :rows_max{lock}"
        ),
        mark_published: "UPDATE letters SET gone = 1 WHERE no = :seq".into(),
        quarantine: "UPDATE letters SET why = :reason WHERE no = :seq".into(),
        mark_failed: Some("UPDATE letters SET tries = tries + 1, about = :error WHERE no = :seq".into()),
        count: Some("SELECT count(*) AS pending FROM letters WHERE gone IS NULL AND why IS NULL".into()),
        ..Engine::named("letters")
    }
}

async fn with_letters(db: &Database, count: u32) {
    let (number, bytes) = match db.is_postgres() {
        true => ("int GENERATED ALWAYS AS IDENTITY", "bytea"),
        false => ("INTEGER PRIMARY KEY", "BLOB"),
    };
    db
        .execute(&format!(
            "CREATE TABLE letters (no {number}, about text, text {bytes}, origin text, gone int, why text, \
             tries int NOT NULL DEFAULT 0)"
        ))
        .await;
    for number in 1..=count {
        db.execute(&format!("INSERT INTO letters (about, text) VALUES ('t{number}', 'b')")).await;
    }
}

async fn each_undefined_statement_and_wrong_parameter_is_named(db: Database) {
    let broken = Engine {
        claim_row: "SELECT 1 LIMIT :limit".into(),
        mark_published: "DELETE FROM letters WHERE no = :id".into(),
        quarantine: String::new(),
        ..engine(&db)
    };
    let error = db.engine(&broken, rows()).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    for part in [
        "claim_row takes [limit], want []",
        "mark_published takes [id], want [seq] (it lacks seq) (unknown: id)",
        "quarantine is not defined",
    ] {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
}

async fn an_engine_runs_on_the_users_own_table(db: Database) {
    with_letters(&db, 3).await;
    let table = db.engine(&engine(&db), rows()).unwrap();
    table.verify().await.unwrap();
    let target = MemoryPublisher::new();
    for batch in [1, 10] {
        db.execute("UPDATE letters SET gone = NULL").await;
        let settings = RowLockSettings { batch, ..settings() };
        let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone()));
        let relay = relay.settings(settings).build().unwrap();
        let once = relay.run_until_drained(std::future::pending()).await.unwrap();
        assert_eq!(once.tally.settled, 3);
    }
    assert_eq!(target.ids(), ["1", "2", "3", "1", "2", "3"]);
    // The engine's `emit` statement writes to the same table.
    db.emit_together(&table, &[crate::tables::fixture::event("e-1")]).await.unwrap();
    let origin = db.read("SELECT origin FROM letters WHERE about = 'e-1'").await;
    assert!(origin.starts_with("/shop{") && origin.contains("ce-specversion"), "{origin}");
}

async fn a_result_of_the_wrong_shape_fails_the_first_claim_and_says_so(db: Database) {
    with_letters(&db, 1).await;
    let lacking =
        Engine { claim_row: "SELECT no, about AS topic FROM letters".into(), ..engine(&db) };
    let table = db.engine(&lacking, rows()).unwrap();
    let relay = run(table.claims(), &MemoryPublisher::new());
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    let reported = relay.reports("store")[0].error.clone();
    relay.stop().await;
    for part in ["[no, topic]", "no column seq", "no column id", "no column body"] {
        assert!(reported.contains(part), "{part}: {reported}");
    }
    if db.is_postgres() {
        let typed = Engine {
            claim_row: "SELECT no AS seq, no AS id, now() AS topic, about AS body FROM letters"
                .into(),
            ..engine(&db)
        };
        let table = db.engine(&typed, rows()).unwrap();
        let reported = table.verify().await.unwrap_err().to_string();
        assert!(
            reported.contains("column topic is of type timestamptz, and has to be text"),
            "{reported}"
        );
    }
}

async fn verify_says_what_is_wrong_with_every_statement(db: Database) {
    with_letters(&db, 0).await;
    let broken = Engine {
        mark_published: "UPDATE letters SET nothing = 1 WHERE no = :seq".into(),
        quarantine: "UPDATE letter SET why = :reason WHERE no = :seq".into(),
        count: Some("SELEC 1".into()),
        ..engine(&db)
    };
    let error = db.engine(&broken, rows()).unwrap().verify().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaMissing);
    for part in ["mark_published: ", "quarantine: ", "count: ", "nothing", "letter"] {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
    assert!(!error.to_string().contains("emit: "), "{error}");
    if !db.is_postgres() {
        let writes = Engine {
            claim_row: "UPDATE letters SET gone = 2 RETURNING no AS seq, no AS id, about AS topic, text AS body".into(),
            ..engine(&db)
        };
        let error = db.engine(&writes, rows()).unwrap().verify().await.unwrap_err();
        assert!(error.to_string().contains("a claim only reads"), "{error}");
    }
}

async fn an_engine_that_cannot_count_says_so(db: Database) {
    with_letters(&db, 1).await;
    let table = db.engine(&Engine { count: None, ..engine(&db) }, rows()).unwrap();
    let relay = RowLockRelay::builder(table.claims(), Arc::new(MemoryPublisher::new()));
    let relay = relay.settings(settings()).build().unwrap();
    let error = relay.run_until_drained(std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("`count`"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_of_one_sqlite_file_stands_by_and_takes_over_when_the_other_dies() {
    let db = Database::sqlite();
    with_letters(&db, 1).await;
    let open = || db.engine(&engine(&db), rows()).unwrap();
    let (one, two) = (open(), open());
    let (dying, living) = (MemoryPublisher::new(), MemoryPublisher::new());
    dying.next(1, sendoff::memory::On::Any, sendoff::memory::Act::TakeAndHang);
    let settings =
        RowLockSettings { publish_timeout: std::time::Duration::from_millis(400), ..settings() };
    let run = |table: &Table, target: &MemoryPublisher| {
        let gate = None::<sendoff::relay::RelayGate>;
        crate::tables::running::run_with(
            table.claims(),
            Arc::new(target.clone()),
            settings.clone(),
            gate,
        )
    };
    let first = run(&one, &dying);
    until("one has it", || async { dying.tally().in_flight == 1 }).await;
    let second = run(&two, &living);
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    assert_eq!(living.tally().begun, 0, "it stands by");
    first.kill().await;
    until("the other has it", || async { living.ids() == ["1"] }).await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sqlite_a_lost_lease_marks_only_published_rows() {
    use sendoff::store::QuarantineReason;
    use sendoff_core::store::{ClaimRequest, ClaimResult, Mark, RelayId};
    let db = Database::sqlite();
    with_letters(&db, 2).await;
    let table = db.engine(&engine(&db), rows()).unwrap();
    let request = |lasts| ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: String::new(),
        after: 0,
        rows_max: 10,
        bytes_max: 1 << 20,
        lasts: std::time::Duration::from_millis(lasts),
    };
    let claims = table.claims();
    let late = claims.claim(&request(1)).await.unwrap().unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    let now = claims.claim(&request(60_000)).await.unwrap();
    assert!(now.is_some(), "the lease was over");
    let (reason, error) = (QuarantineReason::Permanent, "late".to_owned());
    let marks = [
        Mark { seq: 1, verdict: ClaimResult::Published },
        Mark { seq: 2, verdict: ClaimResult::Quarantined { reason, error } },
    ];
    let marked = late.mark(&marks).await.unwrap();
    assert_eq!((marked.published, marked.fenced), (1, vec![1, 2]));
    assert_eq!(db.read("SELECT gone, why FROM letters ORDER BY no").await, "1|-\n-|-");
}
