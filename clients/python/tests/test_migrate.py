"""Migrating a database that is in use."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from typing import Any

import drivers
import pytest

import sendoff

POSTGRES = [driver for driver in drivers.ALL if driver.dialect == "postgres"]
MYSQL = [driver for driver in drivers.ALL if driver.dialect == "mysql"]


@pytest.mark.parametrize("autocommit", [False, True] if drivers.FULL else [False])
@pytest.mark.parametrize("driver", POSTGRES if drivers.FULL else POSTGRES[:1], ids=lambda driver: driver.name)
def test_a_waiting_upgrade_lets_relays_and_barriers_work(
    driver: Any, new_store: Callable[[str], Any], autocommit: bool
) -> None:
    store = new_store("postgres")
    store.query("\n".join(sendoff.schema("postgres")[:10]))

    def migrate() -> None:
        connection = drivers.wait(driver.connect(store.url, autocommit))
        try:
            with nullcontext() if autocommit else driver.transaction(connection):
                driver.api.migrate(connection)
        finally:
            drivers.wait(connection.close())

    sleeping = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"
    with ThreadPoolExecutor() as pool, closing(drivers.plain_connection(store.url)) as reader:
        reader.execute("BEGIN; SELECT FROM sendoff.outbox")
        upgrade = pool.submit(migrate)
        while not upgrade.done() and not store.query(sleeping):
            time.sleep(0.05)
        store.query("SET lock_timeout = '30s'")
        store.query("SELECT pg_advisory_xact_lock(7236834120711234150); DELETE FROM sendoff.relay")
        store.query("SELECT sendoff.barrier_create('batch', ARRAY['a'])")
    upgrade.result()
    assert "already" in store.run("migrate")


@pytest.mark.parametrize("driver", MYSQL if drivers.FULL else MYSQL[:1], ids=lambda driver: driver.name)
def test_an_upgrade_that_waits_for_a_mysql_backup_lets_workers_through(driver, new_store):
    store = new_store("mysql").prepare()
    store.query("ALTER TABLE sendoff_outbox_outcome DROP COLUMN message_seq")
    store.query("DELETE FROM sendoff_schema_version WHERE version > 10")

    def migrate():
        connection = drivers.wait(driver.connect(store.url, True))
        try:
            driver.api.migrate(connection)
        finally:
            drivers.wait(getattr(connection, "ensure_closed", connection.close)())

    waiting = "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'"
    with ThreadPoolExecutor() as pool, closing(drivers.plain_connection(store.url)) as backup:
        backup.query("BEGIN")
        backup.query("DO (SELECT count(*) FROM sendoff_outbox_outcome)")
        upgrade = pool.submit(migrate)
        while not upgrade.done() and not store.query(waiting):
            time.sleep(0.05)

        store.query("SET lock_wait_timeout = 15")
        store.query("DELETE FROM sendoff_outbox_outcome")
        assert not upgrade.done()

    upgrade.result()
    assert store.query("SELECT message_seq FROM sendoff_outbox_outcome") == []


def test_migrate_changes_only_its_own_privileges_and_no_setting(new_store: Callable[[str], Any]) -> None:
    store = new_store("postgres")
    store.query("""CREATE SCHEMA sendoff; GRANT USAGE ON SCHEMA sendoff TO PUBLIC;
        CREATE FUNCTION sendoff.tax() RETURNS int SECURITY DEFINER RETURN 19; SET standard_conforming_strings = off""")
    public = """SELECT proname FROM pg_proc WHERE pronamespace = 'sendoff'::regnamespace AND prosecdef
        AND has_function_privilege('public', oid, 'EXECUTE') AND has_schema_privilege('public', pronamespace, 'USAGE')"""
    for _ in range(2):
        with store.connection.transaction():
            sendoff.migrate(store.connection)
            assert store.query("SHOW standard_conforming_strings") == [("off",)]
        assert store.query(public) == [("tax",)]
        # As after a restore with --no-acl.
        store.query("UPDATE pg_proc SET proacl = NULL WHERE pronamespace = 'sendoff'::regnamespace")


def test_a_send_before_migrate_says_so_in_the_drivers_error(driver, new_store, connect):
    connection = connect(url=new_store(driver.dialect).url)
    with pytest.raises(Exception, match="run `sendoff migrate`") as raised, driver.transaction(connection):
        driver.api.send(connection, "t")
    assert not isinstance(raised.value, sendoff.SendoffError)
