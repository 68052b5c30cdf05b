"""The backend for `django.tasks` does what it declares."""

import pickle
import re
import sys
import threading
from ast import literal_eval
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

import drivers
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from conftest import Store
from django.db import IntegrityError, connections, transaction
from django.tasks import task, task_backends
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.tasks.signals import task_finished
from django.test import override_settings
from django.utils import timezone
from processes import eventually

import sendoff
from sendoff.django import worker


@task(takes_context=True)
def write(context, n, succeeds_at=1):
    connections[worker.using].cursor().execute("INSERT INTO effects VALUES (%s)", [n])
    assert context.attempt >= succeeds_at


@task(takes_context=True)
async def write_async(context, n):
    await sync_to_async(write.func)(context, n, succeeds_at=2)


downloads = threading.Barrier(4)


@task
def download():
    downloads.wait(drivers.PATIENCE_SECONDS)
    downloads.wait(drivers.PATIENCE_SECONDS)


class Declined(Exception):
    pass


VALUES = {"none": None, "tuple": (1, b"b"), "object": object(), "nan": float("nan"), "large": "x" * 8192}
may_charge = threading.Event()


@task
def give(name, padding=None):
    return VALUES[name]


@task
def complete_early():
    sendoff.Context.current().transaction(lambda _: None)
    return 1


@task
def set_own_result():
    sendoff.Context.current().set_result("mine")
    return object()


@task(takes_context=True)
def charge(context, amounts, succeeds_at=1):
    assert may_charge.wait(drivers.PATIENCE_SECONDS)
    if context.attempt < succeeds_at:
        raise Declined("no funds")
    return {"charged": amounts.pop()}


@task
def add_orphan():
    connections[worker.using].cursor().execute("INSERT INTO lines VALUES (7)")


@task
def leave():
    sys.exit(3)


def tenant_headers(result):
    return {"tenant": f"shop-{result.args[0]}", "sendoff-task": "another"}


def backend(**options):
    options = {"attempts_max": 2, "backoff_first": timedelta(milliseconds=10), **options}
    return override_settings(TASKS={"default": {"BACKEND": "sendoff.django.task_backend.Backend", "OPTIONS": options}})


def refreshed(result, status):
    eventually(lambda: result.refresh() or result.status == status)
    return result


@pytest.fixture
def dialect():
    return "sqlite"


@pytest.fixture
def store(new_store, monkeypatch, dialect):
    store = new_store(dialect).prepare()
    monkeypatch.setattr(worker, "using", drivers.Django("django", dialect).connect(store.url).alias)
    monkeypatch.setattr(worker, "_subscribers", [])

    with backend():
        yield store
    connections[worker.using].close()


@pytest.fixture
def finished():
    """The results that `task_finished` has carried, by their ids."""
    results = {}

    def note(task_result, **_):
        results[task_result.id] = task_result

    task_finished.connect(note)
    yield results
    task_finished.disconnect(note)


def test_tasks_commit_with_their_caller_and_apply_once(store, finished):
    with suppress(KeyError), transaction.atomic(worker.using):
        write.enqueue(0)
        raise KeyError
    results = [write.enqueue(1), write_async.enqueue(2), write.enqueue(3, succeeds_at=3)]

    with worker:
        eventually(lambda: len(finished) == 3)
    assert [finished[result.id].status for result in results] == ["SUCCESSFUL", "SUCCESSFUL", "FAILED"]
    assert store.effects() == [1, 2]


def test_a_task_that_exits_or_fails_at_its_commit_is_finished(store, finished):
    store.query("CREATE TABLE orders (id integer PRIMARY KEY)")
    store.query("CREATE TABLE lines (order_id integer REFERENCES orders DEFERRABLE INITIALLY DEFERRED)")
    ids = [add_orphan.enqueue().id, leave.enqueue().id]

    with worker:
        eventually(lambda: len(finished) == 2)
    outcomes = [(finished[id].status, finished[id].attempts, finished[id].errors[0].exception_class) for id in ids]
    assert outcomes == [("FAILED", 2, IntegrityError), ("FAILED", 2, SystemExit)]


def test_the_signal_carries_the_normalized_return_value(store, finished):
    plain, odd = give.enqueue("tuple"), give.enqueue("object")
    worker.drain()

    assert finished[plain.id].return_value == [1, "b"]
    with pytest.raises(ValueError, match="JSON"):
        _ = finished[odd.id].return_value


def test_a_task_runs_and_has_a_result_after_its_queue_has_been_removed(store, monkeypatch):
    with backend(keep_results=True):
        result = write.enqueue(1)
        monkeypatch.setattr(task_backends["default"], "queues", {"other"})

        worker.drain()
        assert (store.effects(), write.get_result(result.id).status) == ([1], "SUCCESSFUL")


def test_the_error_of_a_task_names_the_module_that_is_missing(store, monkeypatch, tmp_path):
    (tmp_path / "invoices.py").write_text("import absent_pdf_library")
    monkeypatch.syspath_prepend(tmp_path)
    body = {"task": "invoices.render", "queue": "default", "args": [], "kwargs": {}, "enqueued_at": timezone.now()}
    with transaction.atomic(worker.using):
        sendoff.send(connections[worker.using], "django.tasks.default", json=body)

    with pytest.raises(sendoff.Reject, match="the module absent_pdf_library is missing"):
        worker.drain()


def test_a_task_can_wait_but_has_no_priority_or_stored_result(store):
    result = write.using(run_after=timezone.now() + timedelta(hours=1)).enqueue(1)
    assert (worker.drain(), worker.drain(advance=timedelta(hours=1)), store.effects()) == (0, 1, [1])

    with pytest.raises(InvalidTask):
        write.using(priority=1)
    with pytest.raises(NotImplementedError, match="keep_results"):
        result.refresh()
    assert sendoff.message_details(store.connection, result.id).result is None


def test_only_a_task_is_called(store, monkeypatch):
    write.enqueue(1)
    monkeypatch.setitem(globals(), "write", pytest.fail)
    with pytest.raises(sendoff.Reject, match="cannot import a task"):
        worker.drain()


def test_the_manuals_setting_runs_downloads_beside_requests_without_a_warning(store, caplog):
    manual = (Path(__file__).parents[3] / "docs/languages/python.md").read_text()
    setting = literal_eval(re.search("`TASKS = (.+?)`", manual)[1])
    # The application `sendoff.django` does this, but these tests do not install it.
    connections[worker.using].settings_dict["OPTIONS"]["transaction_mode"] = "IMMEDIATE"

    with override_settings(TASKS=setting), worker:
        for _ in range(3):
            download.enqueue()
        downloads.wait(drivers.PATIENCE_SECONDS)
        store.query("INSERT INTO effects VALUES (1)")
        downloads.wait(drivers.PATIENCE_SECONDS)
        eventually(lambda: not store.query(f"SELECT 1 FROM {store.unfinished}"))

    assert [record.message for record in caplog.records if record.levelname != "INFO"] == []


@pytest.mark.parametrize("in_transaction", [True, False])
# Only the full run installs mysqlclient.
@pytest.mark.parametrize("dialect", ["postgres", "mysql"] if drivers.FULL else ["postgres"])
def test_a_result_follows_its_task(store, in_transaction):
    may_charge.clear()
    with backend(keep_results=True, transaction=in_transaction):
        enqueued = charge.enqueue([5], succeeds_at=2)
        result = charge.get_result(enqueued.id)
        assert result == enqueued

        with worker:
            refreshed(result, "RUNNING")
            assert (result.attempts, result.errors, result.finished_at) == (1, [], None)
            may_charge.set()
            refreshed(enqueued, "SUCCESSFUL")
            failed = refreshed(charge.enqueue([6], succeeds_at=3), "FAILED")

        result = async_to_sync(charge.aget_result)(enqueued.id)
        assert (result.args, result.kwargs, result.attempts) == ([[5]], {"succeeds_at": 2}, 2)
        assert result.return_value == enqueued.return_value == {"charged": 5}
        assert result.enqueued_at < result.started_at <= result.last_attempted_at <= result.finished_at

        [error] = failed.errors
        assert (error.exception_class, failed.attempts) == (Declined, 2)
        assert error.traceback.endswith("Declined: no funds")
        assert failed.started_at <= failed.finished_at
        assert charge.get_result(failed.id).args == [[6]]


def test_a_value_that_cannot_be_stored_does_not_fail_its_task(store):
    with backend(keep_results=True, transaction=False):
        results = {name: give.enqueue(name) for name in VALUES}
        results |= {"early": complete_early.enqueue(), "own": set_own_result.enqueue()}
        padded = give.enqueue("tuple", padding="x" * 8192)
        worker.drain()
        results = {name: task_backends["default"].get_result(result.id) for name, result in results.items()}

        assert {result.status for result in results.values()} == {"SUCCESSFUL"}
        assert (results.pop("none").return_value, results.pop("tuple").return_value) == (None, [1, "b"])
        assert results["large"].args == ["large"]
        for result in results.values():
            with pytest.raises(ValueError, match="could not be stored"):
                _ = pickle.loads(pickle.dumps(result)).return_value

        padded = give.get_result(padded.id)
        assert (padded.args, padded.kwargs, padded.return_value) == ([], {}, [1, "b"])


def test_only_a_task_whose_call_is_kept_has_a_result(store):
    before_option = give.enqueue("none")
    worker.drain()

    with backend(keep_results=True):
        run_after = timezone.now() + timedelta(hours=1)
        delayed = give.using(run_after=run_after).enqueue("none")
        assert (give.get_result(delayed.id).status, give.get_result(delayed.id).task.run_after) == ("READY", run_after)
        with pytest.raises(TaskResultMismatch):
            write.get_result(delayed.id)

        with transaction.atomic(worker.using):
            assert sendoff.cancel(connections[worker.using], delayed.id, abort=True)
            other = sendoff.send(connections[worker.using], "t", json={})
        for id in (before_option.id, delayed.id, other, "unknown", "x" * 300):
            with pytest.raises(TaskResultDoesNotExist):
                give.get_result(id)


def test_a_results_times_are_local_without_time_zones(store):
    with backend(keep_results=True), override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo"):
        result = give.enqueue("none")
        worker.drain()
        result.refresh()
        assert abs(result.finished_at - result.enqueued_at) < timedelta(hours=1)


@pytest.mark.parametrize("option", [tenant_headers, f"{__name__}.tenant_headers"], ids=["function", "path"])
def test_a_hook_reads_a_tasks_headers(store, monkeypatch, option):
    seen = []

    @contextmanager
    def choose_tenant(context):
        seen.append((context.message.headers["tenant"], context.message.headers["sendoff-task"]))
        yield

    monkeypatch.setattr(worker, "around_transaction", choose_tenant)
    with backend(headers=option):
        write.enqueue(7)
        worker.drain()
    assert (seen, store.effects()) == ([("shop-7", f"{__name__}.write")], [7])


def test_tasks_are_grouped_and_limited_by_a_header(store: Store) -> None:
    hourly = sendoff.Limit("shop", rate=1, per=timedelta(hours=1))

    with backend(headers=tenant_headers, group_by="tenant", group_limit=hourly, concurrency=1):
        for shop in (1, 1, 1, 2):
            write.enqueue(shop)
        with worker:
            eventually(lambda: 2 in store.effects() and 1 in store.effects())
    assert store.effects() == [1, 2]


@pytest.mark.parametrize("option", [{"tenant": "a"}, lambda _: "a", lambda _: {"tenant": 1}])
def test_bad_headers_enqueue_nothing(store, option):
    with backend(headers=option), pytest.raises(sendoff.InvalidInput, match="header"):
        write.enqueue(1)
    assert sendoff.testing.sent(store.connection) == []


def test_a_stored_body_without_a_header_still_runs(store):
    """Tasks that wait in the outbox may have this body and no header."""
    body = {"task": f"{__name__}.write", "queue": "default", "args": [1], "kwargs": {"succeeds_at": 1}}

    with backend(keep_results=True):
        result = write.enqueue(1, succeeds_at=1)
        [message] = sendoff.testing.sent(store.connection, "django.tasks.default")
        assert message.json() == body | {"enqueued_at": result.enqueued_at.isoformat()}

        with transaction.atomic(worker.using):
            old_id = sendoff.send(connections[worker.using], message.topic, json=message.json())
        worker.drain()
        assert (store.effects(), write.get_result(old_id).status) == ([1, 1], "SUCCESSFUL")


def test_the_error_of_a_task_that_cannot_be_imported_names_it(store, monkeypatch):
    result = give.enqueue("none")
    monkeypatch.delitem(globals(), "give")

    with worker:
        error = eventually(lambda: sendoff.message_status(store.connection, result.id).error)
    assert error == f"Reject: cannot import a task named {__name__}.give"
