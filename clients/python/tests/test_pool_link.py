"""The relay and the application agree on the database, the login and the log."""

import logging
from urllib.parse import urlsplit
from uuid import uuid4

import drivers
import pytest
from applications import DRIVERS
from drivers import wait
from processes import eventually
from test_worker import SQLITE, among, quarantined

import sendoff
import sendoff.django


def events(caplog, name):
    return [record for record in caplog.records if getattr(record, "sendoff", {}).get("event") == name]


@among(*DRIVERS if drivers.FULL else [SQLITE])
def test_a_store_that_is_not_the_pools_is_refused(driver, shop, new_store):
    shop.own.store = new_store(driver.dialect).prepare().url
    shop.own.subscribe("s", "t", print)

    with pytest.raises(sendoff.SendoffError, match="the application's pool uses"):
        wait(shop.own.start())


@drivers.slow
@among(drivers.PLAIN[1])
def test_a_store_of_another_dialect_is_reported(shop, new_store, caplog):
    shop.own.store = new_store("sqlite").prepare().url
    shop.own.subscribe("s", "t", print)
    shop.own.start()
    eventually(lambda: "pool uses mysql, but the worker's store uses sqlite" in caplog.text)


@drivers.slow
@among(SQLITE)
def test_a_body_that_is_not_json_is_tried_again_after_a_deploy(shop):
    decoders, seen = [sendoff.Message.json], []
    shop.own.subscribe("s", "t", lambda _, message: seen.append(decoders[-1](message)))
    shop.send("t", "a", body="<order/>")
    with shop.own:
        eventually(lambda: quarantined(shop.store))
    decoders.append(lambda message: message.body)
    with shop.own:
        assert eventually(lambda: seen) == [b"<order/>"]


@among(SQLITE)
def test_the_logger_gets_each_failure_once_even_if_it_raises(shop, caplog, capfd, monkeypatch):
    def emit(record, keep=caplog.handler.emit):
        keep(record)
        raise OSError

    monkeypatch.setattr(caplog.handler, "emit", emit)
    shop.subscribe("s", "t", lambda connection, _, context: shop.write(connection, 1, context.attempt > 1))
    with shop.own:
        assert shop.own.is_ready
        shop.send("t", "flaky")
        shop.send("unwanted", "stray")
        [record] = eventually(lambda: shop.store.effects() and events(caplog, "quarantined"))
    assert "stray" in record.getMessage() and "stray" not in capfd.readouterr().err
    assert sum("flaky" in text for text in caplog.messages) == 1
    assert not shop.own.is_ready


@among(SQLITE)
def test_without_log_handlers_the_relay_keeps_standard_error(shop, capfd, monkeypatch):
    monkeypatch.setattr(logging.getLogger("sendoff"), "propagate", False)
    shop.own.subscribe("s", "t", print)
    with shop.own:
        assert "the worker starts" in capfd.readouterr().err


@drivers.slow
@pytest.mark.parametrize("kind", ["sqlalchemy", "django"])
def test_the_relay_follows_a_new_password_and_is_not_ready_meanwhile(new_store, kind, request):
    from sqlalchemy import event

    store, user, seen = new_store("mysql").prepare(), uuid4().hex, []
    parts = urlsplit(store.url)
    store.query(f"CREATE USER '{user}' IDENTIFIED BY 'first'")
    request.addfinalizer(lambda: store.query(f"DROP USER '{user}'"))
    store.query(f"GRANT ALL ON {parts.path[1:]}.* TO '{user}'")
    url = f"mysql://{user}@{parts.hostname}:{parts.port}{parts.path}"
    if kind == "django":
        login, worker = drivers.Django(kind, "mysql").connect(url).settings_dict, sendoff.django.Worker(url)
    else:
        login, engine = {}, drivers.SqlAlchemy("mysql+pymysql", "mysql").engine(url)
        event.listen(engine, "do_connect", lambda _, __, ___, given: given.update(password=login["PASSWORD"]))
        worker = sendoff.Worker(engine)
    login["PASSWORD"] = "first"
    worker.subscribe("s", "t", lambda _, message: seen.append(message))
    with worker:
        eventually(lambda: worker.is_ready)
        store.query(f"ALTER USER '{user}' IDENTIFIED BY 'second'")
        store.query(f"KILL USER '{user}'")
        eventually(lambda: not worker.is_ready)
        login["PASSWORD"] = "second"
        store.run("send", "--topic", "t", "{}")
        eventually(lambda: seen and worker.is_ready)


@among(*(one for one in DRIVERS if one.dialect == "mysql"))
def test_drain_never_applies_the_commands_of_another_database(driver, store, connection, new_store, monkeypatch):
    other = new_store("mysql").prepare()
    monkeypatch.setenv("SENDOFF_STORE", other.url)
    for one in (store, other):
        one.query("BEGIN")
        sendoff.barrier.create(one.connection, "b", ["a"])
        one.query("COMMIT")
    worker = driver.module.Worker(pytest.fail)
    if driver.name == "MySQLdb":
        with pytest.raises(sendoff.SendoffError, match="same host, port and database"):
            worker.drain(connection)
        worker.store = store.url
    wait(worker.drain(connection))
    assert [bool(sendoff.barrier.status(one.connection, "b")) for one in (store, other)] == [True, False]
