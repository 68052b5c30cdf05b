"""A pool whose connections have become read-only, while new ones can write."""

import drivers
import pytest
from applications import DRIVERS
from django.db import connections
from drivers import resolve, wait
from test_worker import among

from sendoff._drivers import database

READ_ONLY = {"postgres": "SET default_transaction_read_only = on", "mysql": "SET SESSION TRANSACTION READ ONLY"}
POOLED = [
    driver
    for driver in DRIVERS
    if driver.dialect != "sqlite" and driver.package in ("psycopg", "asyncpg", "aiomysql", "sqlalchemy", "django")
]


@among(*POOLED)
def test_read_only_connections_are_discarded_without_using_attempts(shop, driver, monkeypatch):
    calls = []

    async def demote(connection, *_):
        await (await database(connection)).execute(READ_ONLY[driver.dialect])

    async def call(_pool, message, context):
        calls.append(message.id)
        await shop.complete(context, 2)

    async def write_and_commit(connection):
        async with (await database(connection)).transaction():
            await shop.write(connection, 3)

    def deliver(subscriber, id):
        return drivers.deliver_together(shop.own, subscriber, {id: None})

    if driver.package == "asyncpg":
        # Its pool would undo the setting.
        monkeypatch.setattr("asyncpg.Connection.reset", lambda *_, **__: resolve(None))
    if driver.package == "django" and not shop.pool_size:
        connections.settings[shop.url]["CONN_MAX_AGE"] = None

    shop.subscribe("demote", "t", demote)
    shop.subscribe("plain", "t", lambda db, _message, _context: shop.write(db, 1))
    shop.subscribe("call", "t", call, transaction=False)
    shop.subscribe("pool", "t", lambda *_: shop.using(write_and_commit), transaction=False)
    wait(shop.own.start())

    for subscriber in ("plain", "call", "pool"):
        # psycopg's pool lends its four connections in turn.
        for n in range(4 if shop.pool_size == 4 else 1):
            deliver("demote", f"{subscriber}{n}")
        for _ in range(5):
            if (outcome := deliver(subscriber, "a")) != "unavailable":
                break
        assert outcome == "applied", subscriber

    assert (shop.store.effects(), calls) == ([1, 2, 3], ["a"])


@among(*drivers.PLAIN[:2])
@pytest.mark.parametrize("transaction", [True, False])
def test_a_handlers_write_to_a_replica_is_its_own_failure(shop, driver, transaction):
    def apply(*_):
        with drivers.plain_connection(shop.url) as replica:
            driver.execute(replica, READ_ONLY[driver.dialect])
            driver.execute(replica, "INSERT INTO effects VALUES (1)")

    shop.own.subscribe("s", "t", apply, transaction=transaction)
    with shop.own:
        assert drivers.deliver_together(shop.own, "s", {"a": None}) == "failed"
