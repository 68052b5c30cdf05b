//! PostgreSQL privileges in a schema that the application shares, and after a restore.

use sendoff_conformance::servers::fresh_database;

use super::database::{Database, Kind};

const PUBLIC_DEFINERS: &str = "SELECT proname FROM pg_proc
    WHERE prosecdef AND has_function_privilege('public', oid, 'EXECUTE')";

fn in_public() -> Database {
    Database::at(Kind::Postgres, fresh_database().unwrap(), "[postgres]\nschema = 'public'\n")
}

/// Creates a role with the database's name, which is unique on the server.
fn new_role(database: &Database) -> &str {
    let role = database.url.rsplit_once('/').unwrap().1;
    database.sql(&format!("CREATE ROLE {role}"));
    role
}

#[test]
fn the_applications_privileges_in_a_shared_schema_never_change() {
    for is_printed in [false, true] {
        let database = in_public();
        let role = new_role(&database);
        database.sql(&format!(
            "CREATE TABLE orders (n serial); GRANT INSERT ON orders TO {role}, PUBLIC;
             GRANT ALL ON SCHEMA public TO {role};
             CREATE FUNCTION tax(order_no int) RETURNS int RETURN 19;
             CREATE FUNCTION cancel(order_no int) RETURNS int RETURN 1;"
        ));
        let privileges = "SELECT nspacl FROM pg_namespace WHERE nspname = 'public';
            SELECT relacl FROM pg_class WHERE relname LIKE 'orders%' ORDER BY oid;
            SELECT proacl FROM pg_proc WHERE proargnames = '{order_no}' ORDER BY oid;";
        let before = database.sql(privileges);
        if is_printed {
            database.sql(&Kind::Postgres.print(&["--schema", "public"]));
        } else {
            database.folder.run(&["migrate"]).ok();
        }
        assert_eq!(database.sql(PUBLIC_DEFINERS), "");
        let roles =
            ["roles", "--writer", role, "--relay", role, "--host", role, "--operator", role];
        database.sql(&database.folder.run(&roles).ok().out);
        let url = format!("{}?options=-crole%3D{role}", database.url);
        let as_role = Database::at(Kind::Postgres, url, "[postgres]\nschema = 'public'\n");
        as_role.assert_works();
        assert_eq!(as_role.warnings("privileges"), "");
        assert_eq!(as_role.sql("SELECT has_function_privilege('record_keys()', 'EXECUTE')"), "f\n");
        assert_eq!(database.sql(privileges), before);
    }
}

#[test]
fn the_applications_tables_and_functions_are_never_taken_over() {
    let database = in_public();
    database.sql(
        "CREATE TABLE total (n int); CREATE FUNCTION cancel(text, text) RETURNS bool RETURN true;
         CREATE FUNCTION send_json(varchar) RETURNS int RETURN 1; CREATE FUNCTION send(int) RETURNS int RETURN 1",
    );
    let printed = database.try_sql(&Kind::Postgres.print(&["--schema", "public"])).unwrap_err();
    for error in [printed, database.folder.run(&["migrate"]).err] {
        assert!(error.contains("cancel, send_json, total; choose another schema"), "{error}");
    }
    database.sql("CREATE TABLE schema_version (version text)");
    assert!(database.folder.run(&["migrate"]).err.contains("schema_version, send_json"));
}

#[test]
fn privileges_that_a_restore_has_widened_are_reported_and_repaired() {
    let (original, copy) = (Database::migrated(Kind::Postgres), Database::new(Kind::Postgres));
    copy.sql(&original.run(r#"pg_dump --no-owner --no-acl "$URL""#).ok().out);
    let role = new_role(&copy);
    copy.sql(&format!("GRANT EXECUTE ON FUNCTION sendoff.resend, sendoff.record_keys TO {role}"));
    assert!(copy.warnings("privileges").contains("PUBLIC has EXECUTE"));
    copy.folder.run(&["migrate"]).ok();
    assert_eq!(copy.warnings("privileges"), "");
    assert_eq!(copy.sql(&PUBLIC_DEFINERS.replace("public", role)), "resend\n");

    for deliberate in ["EXECUTE ON FUNCTION sendoff.keep_turn()", "SELECT ON sendoff.outbox"] {
        copy.sql(&format!("GRANT {deliberate} TO PUBLIC"));
        copy.folder.run(&["migrate"]).ok();
        let revoke = format!("REVOKE {deliberate} FROM PUBLIC");
        assert!(copy.warnings("privileges").contains(&revoke));
        copy.sql(&revoke);
    }
    copy.sql("CREATE ROLE anon; GRANT DELETE ON sendoff.outbox TO anon");
    let warnings = copy.warnings("privileges");
    copy.sql("DROP OWNED BY anon; DROP ROLE anon");
    assert!(warnings.contains("anon has DELETE ON sendoff.outbox"), "{warnings}");
}

#[test]
fn roles_from_before_the_upgrade_send_and_relay_with_triggers_disabled() {
    let database = Database::new(Kind::Postgres);
    let role = new_role(&database);
    database.sql(&Kind::Postgres.files()[..12].concat());
    database.sql(&include_str!("roles-0.1.3.sql").replace("old_role", role));
    database.folder.run(&["migrate"]).ok();
    let url = format!("{}?options=-crole%3D{role}", database.url);
    for settings in ["", "relay.hold = 'all'", "relay.mode = 'row-locks'"] {
        database.sql(&format!(
            "ALTER TABLE sendoff.outbox DISABLE TRIGGER ALL; SET ROLE {role}; SELECT sendoff.send('t');
             RESET ROLE; ALTER TABLE sendoff.outbox ENABLE TRIGGER ALL"
        ));
        let relay = Database::at(Kind::Postgres, url.clone(), settings);
        assert_eq!(relay.folder.arrived("t").len(), 1, "{settings}");
    }
}

#[test]
fn a_role_that_changed_deliveries_in_0_1_5_needs_no_new_grants() {
    let database = Database::new(Kind::Postgres);
    let role = new_role(&database);
    database.sql(&Kind::Postgres.files()[..14].concat());
    database.sql(&format!(
        "GRANT USAGE ON SCHEMA sendoff TO {role};
         GRANT UPDATE (attempts) ON sendoff.outbox_delivery TO {role};
         GRANT EXECUTE ON FUNCTION sendoff.delivery_check_claim TO {role};
         INSERT INTO sendoff.item VALUES ('acme', 'k', '1', ''), ('$sendoff.subscribers', 'k', '1', '')"
    ));
    database.folder.run(&["migrate"]).ok();

    database.sql(&format!(
        "SET ROLE {role};
         UPDATE sendoff.outbox_delivery SET inherited_failures = 1, inherited_since = 1, overtaken = 1;
         SELECT sendoff.outbox_message_status('order-1');
         SELECT sendoff.outbox_forget_subscriber(ARRAY['k'::bytea])"
    ));
    assert_eq!(database.sql("SELECT tenant FROM sendoff.item"), "acme\n");
}
