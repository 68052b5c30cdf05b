//! Printed migrations on MySQL: the trigger, and accounts that may not create one.

use sendoff_conformance::servers::MySql;

use super::database::{Database, Kind, ROOT};

const OFF: &str = "[mysql]\ntrigger = 'off'\n";

#[test]
fn ids_stay_unique_after_each_statement_that_replaces_the_trigger() {
    let database = Database::migrated(Kind::MySql);
    let before = database.snapshot();
    let send = |id: &str| {
        database.try_sql(&format!(
            "INSERT INTO sendoff_outbox (id, source, topic) VALUES ('{id}', 's', 't')"
        ))
    };
    let files = Kind::MySql.files();
    database.sql(&files.concat());
    assert_eq!(database.snapshot(), before);
    for (n, statement) in files[3].split_terminator("-- end of statement\n").enumerate() {
        database.sql(statement);
        send(&n.to_string()).unwrap();
        assert!(send("0").is_err() && send(&n.to_string()).is_err(), "after {statement}");
    }
    database.sql("DELETE FROM sendoff_outbox");
    database.assert_works();
}

#[test]
fn an_account_without_super_installs_it_with_the_trigger_off() {
    let server = MySql::start_with(&["--log-bin=binlog", "--server-id=1"]).unwrap();
    let urls = ["shop", "expected"].map(|name| server.create_database(name).unwrap());
    let account = "CREATE USER app@'127.0.0.1';
        GRANT ALL ON shop.* TO app@'127.0.0.1'; GRANT ALL ON expected.* TO app@'127.0.0.1'";
    server.execute("shop", account).unwrap();
    let [database, expected] =
        urls.map(|url| Database::at(Kind::MySql, url.replace("root@", "app@"), OFF));
    expected.folder.run(&["migrate"]).ok();

    // The refused trigger leaves the schema incomplete, so that nothing runs without unique ids.
    assert!(database.try_sql(&Kind::MySql.print(&[])).unwrap_err().contains("1419"));
    assert_eq!(database.folder.run(&["status"]).code, 5);

    let mut files = Kind::MySql.files();
    files[3] =
        std::fs::read_to_string(format!("{ROOT}/schema/mysql/trigger-off/0004.sql")).unwrap();
    assert_eq!(database.folder.run(&["migrate", "--print"]).ok().out, files.concat());
    database.sql(&files.concat().repeat(2));
    assert_eq!(database.snapshot(), expected.snapshot());
    database.assert_works_like(&expected);
}
