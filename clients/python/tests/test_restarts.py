"""Workers with default settings carry on after their database has restarted."""

from contextlib import ExitStack

import pytest
import test_shop
from applications import DRIVERS, Shop
from conftest import empty_store
from drivers import wait
from processes import eventually
from servers import private_server

each_server = pytest.mark.parametrize("dialect", ["postgres", "mysql"])


def start(shop):
    shop.mails = []

    async def mail(_, message, context):
        shop.mails.append(message.id)
        await shop.complete(context, message.id)

    shop.subscribe("billing", "placed", lambda connection, message, _: shop.write(connection, message.id))
    shop.subscribe("email", "paid", mail, transaction=False)
    wait(shop.own.start())
    return shop


@each_server
def test_every_driver_recovers(dialect, subtests):
    with private_server(dialect) as server, ExitStack() as stack:
        shops = [
            start(Shop(driver, stack.enter_context(empty_store(dialect, None, server.url)).prepare(), stack))
            for driver in DRIVERS
            if driver.dialect == dialect
        ]
        # Each kind of handler is the first to meet the dead connections once.
        for n, topic in enumerate(["placed", "paid", "placed"]):
            if n:
                server.restart(*(shop.store for shop in shops))
            for shop in shops:
                shop.send(topic, n)
            for shop in shops:
                with subtests.test(f"{shop.driver.name} after {n} restarts"):
                    shop.left(0)
                    assert shop.store.effects() == list(range(n + 1)) and len(shop.mails) <= 2
                    eventually(lambda shop=shop: shop.own.is_ready)


@each_server
def test_the_shop_survives_a_restart_and_a_kill(dialect):
    with private_server(dialect) as server, empty_store(dialect, None, server.url) as store:
        shop = test_shop.Shop(store)
        with shop.serve() as app:
            shop.order()
            server.restart(store)
            shop.order()
            assert app.poll() is None
            app.kill()
        with shop.serve():
            shop.order()
            shop.check_every_effect_is_applied_once()
