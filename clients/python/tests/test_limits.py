"""Limits that all workers share, and groups that take turns."""

import threading
import time
from collections import Counter
from datetime import timedelta
from typing import Any

import pytest
from applications import Shop
from drivers import wait
from processes import eventually
from test_calls import each_kind
from test_details import HOUR, on_sqlite
from test_frozen_relay import on_postgres

import sendoff
from sendoff import Limit, Message


class Service:
    """Notes the most calls that each tenant had at once. A call waits until every tenant has made one."""

    def __init__(self, tenant_count: int) -> None:
        self.peaks: dict[str, int] = {}
        self._tenant_count = tenant_count
        self._running: Counter[str] = Counter()
        self._lock = threading.Lock()

    def call(self, _: object, message: Message) -> None:
        tenant = message.headers["tenant"]
        with self._lock:
            self._running[tenant] += 1
            self.peaks[tenant] = max(self.peaks.get(tenant, 0), self._running[tenant])

        eventually(lambda: len(self.peaks) == self._tenant_count)
        time.sleep(0.03)

        with self._lock:
            self._running[tenant] -= 1


def send_for(shop: Shop, tenant: str, count: int) -> None:
    shop.send("t", *(f"{tenant}{n}" for n in range(count)), headers={"tenant": tenant})


def await_deliveries(shop: Shop, count: int) -> None:
    eventually(lambda: len(shop.store.query(f"SELECT 1 FROM {shop.store.table('outbox_delivery')}")) == count)


async def ignore(*_: object) -> None:
    pass


@on_postgres
def test_two_workers_share_a_limit(shop: Shop) -> None:
    service = Service(tenant_count=1)
    other = shop.worker(shop.store.url)
    for worker in (shop.own, other):
        worker.subscribe("sync", "t", service.call, transaction=False, concurrency=4, limit=Limit("crm", running=1))

    with shop.own, other:
        send_for(shop, "a", 8)
        shop.left(0)
    assert service.peaks == {"a": 1}


@each_kind
def test_a_rate_spaces_starts(shop: Shop) -> None:
    shop.subscribe("sync", "t", ignore, limit=Limit("crm", rate=10, per=timedelta(seconds=2)))
    wait(shop.own.start())

    began = time.monotonic()
    send_for(shop, "a", 6)
    shop.left(0)

    # Five gaps of 200 ms, less one for the difference between the clocks.
    assert time.monotonic() - began >= 0.8


@on_postgres
def test_a_second_tenant_does_not_wait_for_the_firsts_backlog(shop: Shop) -> None:
    handled: list[str] = []
    all_are_waiting = threading.Event()

    @shop.own.subscribe("sync", "t", transaction=False, concurrency=1, group_by="tenant")
    def sync(_: object, message: Message) -> None:
        eventually(all_are_waiting.is_set)
        handled.append(message.id)

    # Messages that become deliveries together have no order, so the second tenant's must come later.
    shop.own.start()
    send_for(shop, "a", 30)
    await_deliveries(shop, 30)
    send_for(shop, "b", 1)
    await_deliveries(shop, 31)

    all_are_waiting.set()
    shop.left(0)
    assert "b0" in handled[:30]


@on_postgres
def test_a_group_limit_holds_for_each_tenant(shop: Shop) -> None:
    service = Service(tenant_count=2)
    one_each = Limit("crm-tenant", running=1)
    shop.own.subscribe("sync", "t", service.call, transaction=False, group_by="tenant", group_limit=one_each)
    send_for(shop, "a", 4)
    send_for(shop, "b", 4)

    shop.own.start()
    shop.left(0)
    assert service.peaks == {"a": 1, "b": 1}


@on_sqlite
def test_a_drain_ignores_limits(shop: Shop) -> None:
    shop.subscribe("sync", "t", lambda db, *_: shop.write(db, 1), limit=Limit("crm", rate=1, per=HOUR))
    send_for(shop, "a", 3)

    shop.own.drain(shop.store.connection)
    assert shop.store.effects() == [1, 1, 1]


@on_sqlite
@pytest.mark.parametrize(
    ("limit", "field"),
    [
        (Limit("crm", rate=0, running=1), "rate"),
        (Limit("crm", rate=1, running=0), "running"),
        (Limit("crm", rate=1, per=timedelta(0)), "per_ms"),
    ],
)
def test_a_nonsensical_limit_is_refused_at_the_start(shop: Shop, limit: Limit, field: str) -> None:
    shop.own.schedule("report", pytest.fail, every=HOUR, limit=limit)

    with pytest.raises(sendoff.SendoffError, match=field) as refusal:
        shop.own.start()
    assert "report" in str(refusal.value)


@pytest.mark.parametrize("fields", [{"rate": 0.5}, {"running": True}, {"per": 10}, {"name": None}])
def test_a_limit_refuses_a_wrong_type(fields: dict[str, Any]) -> None:
    with pytest.raises(sendoff.InvalidInput, match=min(fields)):
        Limit(**{"name": "crm", **fields})


@on_sqlite
@pytest.mark.parametrize("options", [{"limit": 0}, {"group_by": False}, {"group_limit": {"name": "crm"}}])
def test_an_option_refuses_a_wrong_type(shop: Shop, options: dict[str, object]) -> None:
    with pytest.raises(sendoff.InvalidInput, match=f"{min(options)} must be"):
        shop.subscribe("sync", "t", ignore, **options)
