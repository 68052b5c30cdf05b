"""Lists, counts, details and results, through each driver."""

import json
from datetime import UTC, datetime, timedelta

import drivers
import pytest
from drivers import resolve, subscribe, wait
from processes import eventually
from test_batches import commit, rows
from test_calls import QUICK, each_driver

import sendoff
from sendoff import barrier

HOUR = timedelta(hours=1)
on_sqlite = pytest.mark.parametrize("driver", drivers.PLAIN[2:], ids=["sqlite"])


def all_pages(api, connection, **filters):
    pages = [api.list_messages(connection, **filters)]
    while pages[-1].next is not None:
        pages.append(api.list_messages(connection, after=pages[-1].next, **filters))
    return [[message.id for message in page.messages] for page in pages if page.messages]


def ended(store, id, state="handled"):
    eventually(lambda: sendoff.message_status(store.connection, id).state == state)
    return sendoff.message_details(store.connection, id)


def test_details_follow_a_message_through_a_drain(driver, connection):
    api, id, sent_times = driver.api, "é ?%s:id", []
    latest = datetime(9999, 1, 1, 22, 0, 0, 999999, tzinfo=UTC)

    async def export(*_):
        sent_times.append(sendoff.Context.current().sent_at)
        sendoff.Context.current().set_result({"file": "é ?%s:a\0"})

    worker = driver.module.Worker(pytest.fail)
    subscribe(worker, "export", "t", export)

    with driver.transaction(connection):
        api.send(connection, "t", id=id, key=7, body=b"\xff\0secret", headers={"tenant": "é"})
        api.send(connection, "t", id=7, source="other", json=[1], due_at=latest)

        waiting = api.message_details(connection, id, with_bodies=True)
        assert (waiting.id, waiting.source, waiting.topic, waiting.key) == (id, "app", "t", "7")
        assert (waiting.state, waiting.subscriber, waiting.subscribers, waiting.due_at) == ("waiting", None, [], None)
        assert (waiting.headers, waiting.body) == ({"tenant": "é"}, b"\xff\0secret")
        assert abs(waiting.sent_at - datetime.now(UTC)) < HOUR
        assert "secret" not in repr(waiting) and "tenant" not in repr(waiting)

        wait(worker.drain(connection))

    handled = api.message_details(connection, id, with_bodies=True)
    [delivery] = handled.subscribers
    assert (delivery.subscriber, delivery.state, delivery.attempts) == ("export", "handled", 1)
    assert handled.result == delivery.result == {"file": "é ?%s:a\0"}
    assert [waiting.sent_at] == [delivery.sent_at] == sent_times
    assert delivery.sent_at <= delivery.started_at <= delivery.ended_at
    assert (delivery.headers, delivery.body) == (None, None)
    assert "file" not in repr(handled)

    delayed = api.message_details(connection, 7, source="other")
    assert (delayed.state, delayed.due_at, delayed.headers, delayed.body) == ("delayed", latest, None, None)
    with pytest.raises(sendoff.InvalidInput, match="with_bodies"):
        delayed.json()
    assert api.message_details(connection, 7, source="other", with_bodies=True).json(list[int]) == [1]

    for other in (7, "", "x" * 256, "a\0", "\ud800"):
        assert api.message_details(connection, other) is None


def test_names_and_results_do_not_depend_on_the_connections_character_set(driver, connection):
    text = "注文🎪"

    async def export(*_):
        sendoff.Context.current().set_result(text)

    worker = driver.module.Worker(pytest.fail)
    subscribe(worker, "export", text, export)
    with driver.transaction(connection):
        driver.api.send(connection, text, id=text, key=text)
        wait(worker.drain(connection))

    [listed] = driver.api.list_messages(connection, topic=text, key=text).messages
    assert (listed.id, listed.topic, listed.key, listed.result) == (text, text, text, text)


@pytest.mark.parametrize("driver", drivers.PLAIN[2:], ids=["sqlite3"])
@pytest.mark.parametrize("result", ["x" * 8192, object(), float("nan")], ids=["large", "object", "nan"])
def test_a_result_that_cannot_be_stored_does_not_fail_its_handler(connection, result, caplog):
    def export(_, __, context):
        context.set_result("earlier")
        context.set_result(result)

    worker = sendoff.Worker(pytest.fail)
    worker.subscribe("export", "files", export)
    with connection:
        sendoff.send(connection, "files", id="1")
        worker.drain(connection)

    details = sendoff.message_details(connection, "1")
    assert (details.state, details.result) == ("handled", None)
    assert "is not stored" in caplog.text


@each_driver
def test_pages_and_counts_take_filters(shop, connect):
    async def export(_, message, __):
        if message.id == "bad":
            raise sendoff.Reject("never")

    shop.subscribe("export", "exports", export)
    shop.subscribe("mail", "mails", export)
    shop.send("exports", "done-1", "done-2", "bad", key="k")
    shop.send("mails", "mail")
    wait(shop.own.start())
    for id, state in [("bad", "quarantined"), ("done-1", "handled"), ("done-2", "handled"), ("mail", "handled")]:
        ended(shop.store, id, state)
    wait(shop.own.stop())
    shop.send("exports", "new", json={"n": 1})
    shop.send("exports", "later", delay=HOUR)

    api, connection = shop.driver.api, connect(autocommit=True, url=shop.store.url)
    pages = all_pages(api, connection, subscriber="export", limit=2)
    assert pages == [["later", "new"], ["bad", "done-2"], ["done-1"]]
    assert all_pages(api, connection, state="handled", key="k") == [["done-2", "done-1"]]
    assert all_pages(api, connection, topic="mails") == [["mail"]]
    assert api.list_messages(connection, subscriber="nobody") == sendoff.MessagePage([], None)
    assert api.list_messages(connection, state="waiting", with_bodies=True).messages[0].json() == {"n": 1}

    counted = api.count_messages(connection, subscriber="export")
    nonzero = {state: count for state, count in counted.counts.items() if count}
    assert nonzero == {"quarantined": 1, "waiting": 1, "delayed": 1, "handled": 2}
    assert (len(json.loads(json.dumps(counted.counts))), counted.capped) == (9, [])

    store = shop.store
    store.query("PRAGMA query_only = ON" if store.dialect == "sqlite" else "START TRANSACTION READ ONLY")
    assert sendoff.count_messages(store.connection, subscriber="export") == counted
    assert len(sendoff.list_messages(store.connection).messages) == 6
    assert sendoff.message_details(store.connection, "bad").error == "Reject: never"


@on_sqlite
def test_a_capped_count_says_so(connection):
    sendoff.send_all(connection, [{"topic": "t"}] * 9999)
    assert sendoff.count_messages(connection).capped == []

    sendoff.send_all(connection, [{"topic": "t"}] * 2)
    assert "waiting" in sendoff.count_messages(connection).capped


@on_sqlite
def test_a_row_with_bad_headers_does_not_fail_its_page(connection):
    for id, headers in enumerate(['{"n": 1, "yes": true, "no": null}', "{", "[]"]):
        sendoff.send(connection, "t", id=id, body="b")
        connection.execute("UPDATE sendoff_outbox SET headers = ? WHERE id = ?", [headers, str(id)])

    page = sendoff.list_messages(connection, with_bodies=True)
    assert [message.headers for message in page.messages] == [{}, {}, {"n": "1", "yes": "true"}]


@on_sqlite
def test_a_filter_has_at_most_1024_bytes(connection):
    for name in ("subscriber", "topic", "key"):
        assert sendoff.count_messages(connection, **{name: "é" * 512}).capped == []
        with pytest.raises(sendoff.InvalidInput):
            sendoff.count_messages(connection, **{name: "é" * 512 + "x"})


@each_driver
def test_a_worker_keeps_the_result_of_the_attempt_that_succeeds(shop):
    sent_times = {}

    async def export(_, message, context):
        sent_times[message.id] = context.sent_at
        if message.id != "silent" or context.attempt == 1:
            context.set_result([message.id, context.attempt, "é"])
        if message.id == "completed":
            await resolve(context.transaction(shop.adapt(lambda db: shop.write(db, 1))))
        else:
            assert context.attempt == 2

    shop.subscribe("inside", "row", export, backoff_first=QUICK["backoff_first"])
    shop.subscribe("outside", "call", export, **QUICK)
    shop.send("row", "row", "silent")
    shop.send("call", "call", "completed")
    shop.send("row", "delayed", delay=timedelta(milliseconds=500))
    commit(shop, barrier.fan_out, "b", [*rows("member"), *rows("calling-member", topic="call")])
    wait(shop.own.start())

    for id in ("row", "call", "completed", "delayed", "member", "calling-member"):
        details = ended(shop.store, id)
        assert details.result == [id, 1 if id == "completed" else 2, "é"]
        assert sent_times[id] == details.sent_at <= details.started_at <= details.ended_at
    assert ended(shop.store, "silent").result is None

    # A call opens no transaction for its result, unless it is a member.
    admitted = shop.store.query(f"SELECT id FROM {shop.store.table('inbox')} WHERE consumer = 'outside'")
    assert len(admitted) == 2
