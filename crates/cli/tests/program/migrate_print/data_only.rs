//! Data-only dumps of each PostgreSQL schema, loaded into a migrated database.

use sendoff_conformance::cases::scaled;

use super::database::{Database, Kind};

const DATA: &str = "SELECT sendoff.send('t', 'k', id => n::text) FROM generate_series(0, 2) AS n;
    UPDATE sendoff.retention SET keeps = true, keep_for = '30 days';
    UPDATE sendoff.inbox_retention SET keep_for = '90 days';
    SELECT sendoff.keep_turn();
    WITH published AS (DELETE FROM sendoff.outbox WHERE id = '0' RETURNING *)
    INSERT INTO sendoff.kept
    SELECT now(), 0, seq, created_at, due_at, 0, id, source, topic, key, headers, body FROM published";
const RESTORED: &str = "SELECT r.keeps, r.keep_for, i.keep_for, (SELECT count(*) FROM sendoff.kept)
    FROM sendoff.retention r, sendoff.inbox_retention i";

#[test]
fn messages_ids_and_settings_are_restored() {
    let files = Kind::Postgres.files();
    // The version, whether triggers are disabled, and whether the guide's steps are followed.
    let cases = [
        (10, true, false),
        (12, false, true),
        (10, false, false),
        (10, true, true),
        (12, true, false),
        (files.len(), true, true),
        (files.len(), false, false),
    ];
    for case @ (version, disables, is_guided) in cases.into_iter().take(scaled(2, cases.len())) {
        let (old, new) = (Database::new(Kind::Postgres), Database::migrated(Kind::Postgres));
        old.sql(&(files[..version].concat() + DATA));
        if is_guided {
            new.sql("TRUNCATE sendoff.schema_version, sendoff.lane, sendoff.total");
        }
        let restore = new.run(&format!(
            r#"pg_dump -Fc --data-only {} '{}' | pg_restore --data-only {} -d "$URL""#,
            if is_guided { "--load-via-partition-root" } else { "--quote-all-identifiers" },
            old.url,
            if disables { "--disable-triggers" } else { "" },
        ));
        // pg_restore cannot disable the triggers of partitions that do not exist, and continues.
        assert_eq!(restore.code == 0, is_guided && !disables, "{case:?}: {restore:?}");
        new.folder.run(&["migrate"]).ok();
        let expected = format!("t|30 days|90 days|{}\n", u8::from(is_guided));
        assert_eq!(new.sql(RESTORED), expected, "{case:?}");
        assert_eq!(new.warnings("kept-restore").is_empty(), is_guided, "{case:?}");
        for id in ["0", "1"] {
            let send =
                format!("SET check_function_bodies = off; SELECT sendoff.send('t', id => '{id}')");
            assert!(new.try_sql(&send).unwrap_err().contains("duplicate key"), "{case:?}");
        }
        new.sql("SELECT sendoff.send('t', 'k', id => '3')");
        let arrived = new.folder.arrived("t");
        let ids: Vec<_> = arrived.iter().map(|line| line["id"].clone()).collect();
        assert_eq!(ids, ["1", "2", "3"], "{case:?}");

        // The earlier release may have published the restored messages under their plain source.
        if is_guided && version < 17 {
            let is_plain = Vec::from_iter(arrived.iter().map(|line| line["source"] == "sql"));
            assert_eq!(is_plain, [true, true, false], "{case:?}");
        }
    }
}

/// The triggers that refuse the programs of 0.1.x must let their rows pass.
#[test]
fn the_claims_and_leases_of_0_1_7_are_restored() {
    let (old, new) = (Database::new(Kind::Postgres), Database::migrated(Kind::Postgres));
    old.sql(&Kind::Postgres.files()[..16].concat());
    old.sql(
        "INSERT INTO sendoff.relay (id, lease_until, version) VALUES ('r', now(), '0.1.7');
         INSERT INTO sendoff.outbox_worker (id, seen_at, lease_us) VALUES ('1@a-worker', 0, 0);
         INSERT INTO sendoff.outbox_delivery
                (claim, worker, run_at, message_seq, sent_at, size, subscriber, queue, id, source, topic, headers, body)
         VALUES (7, '1@a-worker', 0, 1, 0, 2, 'billing', 'billing', 'm', 'shop', 't', '{}', '')",
    );

    new.sql("TRUNCATE sendoff.schema_version, sendoff.lane, sendoff.total");
    let dump = format!("pg_dump -Fc --data-only --load-via-partition-root '{}'", old.url);
    let restore = new.run(&format!(r#"{dump} | pg_restore --data-only -d "$URL""#));
    assert_eq!(restore.code, 0, "{restore:?}");

    new.folder.run(&["migrate"]).ok();
    assert_eq!(new.sql("SELECT id, worker FROM sendoff.outbox_delivery"), "m|1@a/worker\n");
}
