"""Each case brings about a state, yields while its alerts fire, and then follows the advice in troubleshoot.md."""

import json
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator

from services import (
    Outbox,
    Receiver,
    free_port,
    run,
    spawn,
    start_postgres,
    stop,
    wait_until,
)

# How long a minute of the rules lasts.
MINUTE_SECONDS = 12

Steps = Iterator[None]
Case = Callable[[Outbox], Steps]
CASES: dict[str, tuple[Case, set[str]]] = {}


def fires(*alerts: str) -> Callable[[Case], None]:
    return lambda case: CASES.update({case.__name__: (case, set(alerts))})


def send_for(outbox: Outbox, minutes: int, body: str = "204") -> None:
    deadline = time.monotonic() + minutes * MINUTE_SECONDS
    while time.monotonic() < deadline:
        outbox.send(body)
        time.sleep(3)


# Only relays.


@fires()
def healthy(outbox: Outbox) -> Steps:
    outbox.use(start_postgres(outbox.stack))
    outbox.sendoff("wal init")
    outbox.relay("--mode wal")
    send_for(outbox, minutes=2)
    yield


@fires()
def delayed_and_paused(outbox: Outbox) -> Steps:
    outbox.relay()
    outbox.relay()
    outbox.sendoff("pause --topic orders")
    outbox.send("204", "204", options="--key ada")
    outbox.send("204", topic="reminders", options="--at +1h")
    yield


@fires("NoRelayReady")
def no_relay(outbox: Outbox) -> Steps:
    stop(outbox.relay())
    yield
    outbox.relay()


@fires("NoLaneOwner")
def standby(outbox: Outbox) -> Steps:
    outbox.relay(scraped=False)
    outbox.relay()
    yield
    assert "standing_by" in outbox.log()
    outbox.prometheus.scrape(outbox.job, outbox.ports[0])


@fires("OutboxTargetDown", "OutboxStalled:target", "OutboxLags")
def target_down(outbox: Outbox) -> Steps:
    outbox.target = Receiver(outbox.stack, listening=False)
    outbox.relay()
    outbox.send("204")
    yield
    assert "target_down" in outbox.log()
    status = outbox.sendoff("status")
    assert "check http://127.0.0.1" in status, status
    outbox.target.listen()


@fires("PublishesFail", "MessageKeepsFailing", "OutboxStalled:publish", "OutboxLags")
def failing(outbox: Outbox) -> Steps:
    outbox.relay("--backoff-max 1s")
    outbox.send(*["500"] * 5)
    yield
    assert "publish_failed" in outbox.log()
    outbox.target.fixed.set()


def block_key(outbox: Outbox, body: str, behind: int) -> Steps:
    outbox.sendoff(f"send --topic orders --key ada --id bad-1 {body}")
    outbox.send(*["204"] * behind, options="--key ada")
    yield
    assert "bad-1" in outbox.sendoff("messages list --state retrying")
    outbox.sendoff("messages discard --state retrying --yes")


@fires("MessageKeepsFailing", "OutboxLags")
def one_failing(outbox: Outbox) -> Steps:
    outbox.relay()
    outbox.relay()
    yield from block_key(outbox, "500", behind=2)


@fires("MessageKeepsFailing", "OutboxStalled:publish", "OutboxLags")
def blocking(outbox: Outbox) -> Steps:
    outbox.relay()
    yield from block_key(outbox, "500", behind=11)


@fires("OutboxQuarantine")
def quarantine(outbox: Outbox) -> Steps:
    outbox.relay()
    outbox.send("422")
    yield
    outbox.target.fixed.set()
    outbox.sendoff("messages requeue --all")


@fires("InboxQuarantine")
def inbox_quarantine(outbox: Outbox) -> Steps:
    port, log = free_port(), outbox.folder / "log"
    spawn(outbox.stack, log, "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--appendonly", "yes")
    wait_until("Redis is ready", lambda: "Ready to accept" in outbox.log())
    stream = f"redis://127.0.0.1:{port}?stream=orders"
    outbox.start("sendoff", "relay", "--to", stream, scraped=True)
    spawn(outbox.stack, log, "sendoff", "consume", "--from", stream, "--to", outbox.target.url, "--consumer", "billing")
    outbox.send("422")
    yield
    assert "billing" in outbox.sendoff("messages list --inbox")
    outbox.target.fixed.set()
    outbox.sendoff("messages requeue --inbox --consumer billing --all")


@fires("OutboxHidesRows")
def hidden(outbox: Outbox) -> Steps:
    outbox.sendoff("migrate --layout babelqueue")
    outbox.sql("INSERT INTO babelqueue_outbox (queue, body, status, created_at) VALUES ('q', '', 'busy', 0)")
    outbox.relay("--layout babelqueue")
    yield
    outbox.sql("UPDATE babelqueue_outbox SET status = 'published'")


@fires("RelayIsFenced")
def fenced(outbox: Outbox) -> Steps:
    first = outbox.relay("--lease 10m --publish-timeout 9m")
    outbox.send("hold")
    wait_until("the publish has started", outbox.target.holding.is_set)
    # Holding the write lock, so that the relay cannot be stopped with it.
    with outbox.transaction() as database:
        first.send_signal(signal.SIGSTOP)
        for table in ["sendoff_lane", "sendoff_relay"]:
            database.execute(f"UPDATE {table} SET lease_until = 0")
    outbox.sendoff("relay --once --to file:out.jsonl")
    outbox.target.fixed.set()
    first.send_signal(signal.SIGCONT)
    yield
    assert "fenced" in outbox.log()


@fires("WalSlotLags")
def unread_slot(outbox: Outbox) -> Steps:
    outbox.use(start_postgres(outbox.stack))
    outbox.sendoff("wal init")
    outbox.relay()
    yield
    outbox.relay("--mode wal")


# Only workers.


@fires()
def busy_workers(outbox: Outbox) -> Steps:
    # This one owns SQLite's only lane.
    outbox.worker(scraped=False)
    outbox.worker()
    send_for(outbox, minutes=2)
    yield


@fires()
def long_handler(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.send("long")
    yield


@fires()
def behind_long_handler(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.send("long", "204", options="--key ada")
    yield


@fires()
def paused_subscriber(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.send("fail", "fail")
    wait_until("they have failed", lambda: "the mailer is down" in outbox.log())
    outbox.sendoff("pause --subscriber mail")
    outbox.send(*["204"] * 11)
    yield


@fires()
def snoozing(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.send("snooze", "snooze")
    outbox.send("sleep", *["204"] * 11, options="--key ada")
    yield


@fires("SubscriberIsThrottled:mail", "OutboxLags")
def throttled(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.send(*["throttle"] * 100)
    yield
    outbox.fix_handler()


def fail_everything(outbox: Outbox, body: str, error: str) -> Steps:
    outbox.worker()
    send_for(outbox, minutes=2, body=body)
    yield
    assert error in outbox.sendoff("subscribers show mail")
    outbox.fix_handler()
    outbox.sendoff("messages retry --subscriber mail --yes")


@fires("SubscriberFails:mail", "OutboxLags")
def failing_subscriber(outbox: Outbox) -> Steps:
    yield from fail_everything(outbox, "fail", "the mailer is down")


@fires("SubscriberFails:mail", "OutboxLags")
def hanging_subscriber(outbox: Outbox) -> Steps:
    yield from fail_everything(outbox, "hang", "the mailer does not answer")


@fires("SubscriberFails:mail", "OutboxQuarantine")
def rejecting_subscriber(outbox: Outbox) -> Steps:
    yield from fail_everything(outbox, "reject", "no such address")


@fires("MessageKeepsFailing", "OutboxLags")
def one_bad_message_for_two_subscribers(outbox: Outbox) -> Steps:
    outbox.worker("mail billing")
    yield from block_key(outbox, "fail", behind=2)


@fires("SubscriberFails:mail", "OutboxLags")
def blocked_subscriber(outbox: Outbox) -> Steps:
    outbox.worker()
    yield from block_key(outbox, "fail", behind=11)


@fires("SubscriberHasBlockedKey:mail", "OutboxQuarantine")
def key_behind_quarantine(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.sendoff("send --topic orders --key ada --id bad-1 reject")
    outbox.send("204", options="--key ada")
    yield
    assert "message bad-1 is quarantined" in outbox.sendoff("subscribers")
    outbox.sendoff("messages discard --state quarantined --yes")


@fires("SubscriberLags:mail", "OutboxLags")
def slow_subscriber(outbox: Outbox) -> Steps:
    outbox.worker(concurrency=1)
    outbox.send(*["slow"] * 100)
    yield
    outbox.worker(concurrency=50)


@fires("SubscriberWaitsForLimit:mail", "OutboxLags")
def limited_subscriber(outbox: Outbox) -> Steps:
    outbox.worker("audit")
    (outbox.folder / "rate").write_text("1")
    limited = outbox.worker("mail", scraped=False)
    outbox.send(*["204"] * 100)
    yield
    assert "waits for its limit mailer" in outbox.sendoff("subscribers")
    (outbox.folder / "rate").write_text("10000")
    outbox.worker("mail", scraped=False)
    stop(limited)


@fires("SubscriberHasNoWorker:mail", "OutboxLags")
def retired_subscriber(outbox: Outbox) -> Steps:
    outbox.worker("audit")
    stop(outbox.worker(scraped=False))
    outbox.send("204")
    yield
    outbox.sendoff("subscribers remove mail")
    outbox.sendoff("messages discard --subscriber mail --yes")


def miss_ticks(outbox: Outbox) -> None:
    """Leaves the daily schedule `report` as if its only worker had stopped two days ago."""
    outbox.worker("audit")
    stop(outbox.worker("report", scraped=False))
    micros = 2 * 86_400 * 10**6
    outbox.sql(f"UPDATE sendoff_outbox_schedule SET next_at = next_at - {micros}, since = since - {micros}")


@fires()
def punctual_schedule(outbox: Outbox) -> Steps:
    outbox.worker("report")
    outbox.sendoff("subscribers run report")
    yield


@fires()
def paused_schedule(outbox: Outbox) -> Steps:
    miss_ticks(outbox)
    outbox.sendoff("pause --subscriber report")
    yield


@fires("ScheduleIsOverdue:report", "SubscriberHasNoWorker:report")
def overdue_schedule(outbox: Outbox) -> Steps:
    miss_ticks(outbox)
    yield
    outbox.worker("report")


@fires("ScheduleFails:report", "OutboxQuarantine")
def failing_schedule(outbox: Outbox) -> Steps:
    (outbox.folder / "report-fails").touch()
    outbox.worker("report")
    outbox.sendoff("subscribers run report")
    yield
    (outbox.folder / "report-fails").unlink()
    outbox.sendoff("messages retry --subscriber report --state quarantined --yes")


# Workers beside a relay.


@fires()
def unscraped_worker(outbox: Outbox) -> Steps:
    outbox.worker(scraped=False)
    outbox.relay()
    outbox.target.fixed.set()
    outbox.send("long", "204")
    yield


@fires()
def deploy(outbox: Outbox) -> Steps:
    outbox.relay()
    stop(outbox.worker(scraped=False))
    send_for(outbox, minutes=3)
    outbox.worker(scraped=False)
    yield


@fires("SubscriberHasNoWorker:mail", "OutboxLags")
def no_worker(outbox: Outbox) -> Steps:
    outbox.relay()
    stop(outbox.worker("mail"))
    outbox.send("204")
    yield
    outbox.worker("mail")


@fires("OutboxTargetDown", "OutboxStalled:target", "OutboxLags")
def no_relay_beside_worker(outbox: Outbox) -> Steps:
    outbox.worker()
    stop(outbox.relay())
    outbox.send("204", topic="exports")
    yield
    assert "no relay with a target is running" in outbox.log()
    outbox.relay()


def reported_worker(outbox: Outbox, *, is_stuck: bool) -> subprocess.Popen[str]:
    """Stores the heartbeat of a worker of `mail` on PostgreSQL, and returns the open session."""
    outbox.use(url := start_postgres(outbox.stack))
    psql = subprocess.Popen(["psql", url, "-Xq", "-v", "ON_ERROR_STOP=1"], stdin=subprocess.PIPE, text=True)
    outbox.stack.enter_context(psql)
    running = json.dumps({"mail": {"deliveries": 0, "oldest": [], "is_stuck": is_stuck}})
    print(
        "INSERT INTO sendoff.outbox_subscriber VALUES ('mail', 'orders', 0);",
        f"INSERT INTO sendoff.outbox_worker VALUES ('w', extract(epoch FROM now()) * 1e6, 36e8, '{running}');",
        file=psql.stdin,
        flush=True,
    )
    outbox.relay()
    return psql


@fires("SubscriberIsStuck:mail")
def stuck_subscriber(outbox: Outbox) -> Steps:
    psql = reported_worker(outbox, is_stuck=True)
    yield
    psql.communicate("UPDATE sendoff.outbox_worker SET running = replace(running, 'true', 'false');")


@fires("SubscriberIsBlocked:mail", "OutboxStalled:locked", "OutboxLags")
def locked_delivery(outbox: Outbox) -> Steps:
    psql = reported_worker(outbox, is_stuck=False)
    wait_until("the subscriber exists", lambda: "mail" in outbox.sendoff("subscribers"))
    outbox.send("204")
    wait_until("it has a delivery", lambda: "ready" in outbox.sendoff("messages list --subscriber mail"))
    print("BEGIN; DELETE FROM sendoff.outbox_delivery;", file=psql.stdin, flush=True)
    yield
    assert "pg_terminate_backend" in outbox.sendoff("subscribers")
    psql.communicate("COMMIT;")


@fires("MessageKeepsFailing", "OutboxStalled:publish", "OutboxLags")
def blocking_beside_worker(outbox: Outbox) -> Steps:
    outbox.worker()
    outbox.relay()
    yield from block_key(outbox, "500", behind=11)


# Consumers.


def start_redis(outbox: Outbox, port: int) -> subprocess.Popen[bytes]:
    return spawn(outbox.stack, outbox.folder / "redis.log", "redis-server", "--bind", "127.0.0.1", "--port", str(port))


def consume_from_redis(outbox: Outbox, port: int, handler: Receiver, body: str) -> subprocess.Popen[bytes]:
    outbox.relay()
    consumer = outbox.consumer(f"redis://127.0.0.1:{port}?stream=orders&ack_wait=1s", handler)
    run("redis-cli", "-p", str(port), "XADD", "orders", "*", "body", body)
    return consumer


@fires("ConsumerIsNotReady")
def consumer_without_broker(outbox: Outbox) -> Steps:
    redis = start_redis(outbox, port := free_port())
    consume_from_redis(outbox, port, outbox.target, "204")
    stop(redis)
    yield
    assert "broker_down" in outbox.log()
    start_redis(outbox, port)


@fires("ConsumerHandlerDown", "ConsumerLags")
def consumer_without_handler(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    handler = Receiver(outbox.stack, listening=False)
    consume_from_redis(outbox, port, handler, "204")
    yield
    handler.listen()


@fires("ConsumerLostMessages")
def trimmed_stream(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    consumer = consume_from_redis(outbox, port, outbox.target, "500")
    wait_until("the message fails", lambda: "handler_failed" in outbox.log())
    run("redis-cli", "-p", str(port), "XTRIM", "orders", "MAXLEN", "0")
    yield
    stop(consumer)


def configure_stream(port: int, action: str, subject: str) -> None:
    body = json.dumps({"name": "SHOP", "subjects": [subject]})
    request = f"CONNECT {{}}\r\nSUB reply 1\r\nPUB $JS.API.STREAM.{action}.SHOP reply {len(body)}\r\n{body}\r\n"

    with socket.create_connection(("127.0.0.1", port), timeout=30) as connection, connection.makefile() as lines:
        connection.sendall(request.encode())
        reply = next(line for line in lines if line.startswith("{"))
    assert "error" not in json.loads(reply), reply


@fires("ConsumerStalled")
def wrong_prefix(outbox: Outbox) -> Steps:
    port = free_port()
    log = outbox.folder / "nats.log"
    spawn(outbox.stack, log, "nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", "nats")
    wait_until("NATS is ready", lambda: "Server is ready" in log.read_text())

    # NATS 2.9 refuses a new filter that matches nothing, so the stream changes afterwards.
    broker = f"nats://127.0.0.1:{port}/SHOP?prefix=old"
    configure_stream(port, "CREATE", "old.>")
    outbox.relay()
    stop(outbox.consumer(broker, outbox.target))
    configure_stream(port, "UPDATE", "new.>")

    consumer = outbox.consumer(broker, outbox.target)
    yield
    assert "matches none of the stream's subjects" in outbox.log()
    stop(consumer)


# Subscribers with a broker.


@fires("SubscriberIsNotReading:remote")
def subscriber_without_broker(outbox: Outbox) -> Steps:
    port = free_port()
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=orders")
    outbox.worker("remote")
    yield
    assert "cannot read from its broker" in outbox.sendoff("subscribers")
    start_redis(outbox, port)


@fires("SubscriberDropsMessages:remote")
def subscriber_with_the_wrong_topic(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=invoices")

    redis = ["redis-cli", "-p", str(port)]
    worker = outbox.worker("remote")
    wait_until("Redis answers", lambda: subprocess.call([*redis, "PING"], stdout=subprocess.DEVNULL) == 0)
    run(*redis, "XADD", "invoices", "*", "body", "fine")
    yield
    assert "such as invoices" in outbox.sendoff("subscribers")

    stop(worker)
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=orders")
    run(*redis, "XADD", "orders", "*", "body", "fine")
    outbox.worker("remote")


@fires("SubscriberLostMessages:remote")
def subscriber_behind_a_trim(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=orders")

    redis = ["redis-cli", "-p", str(port)]
    wait_until("Redis answers", lambda: subprocess.call([*redis, "PING"], stdout=subprocess.DEVNULL) == 0)
    run(*redis, "XGROUP", "CREATE", "orders", "remote", "0", "MKSTREAM", "ENTRIESREAD", "0")
    for _ in range(3):
        run(*redis, "XADD", "orders", "MAXLEN", "1", "*", "body", "fine")

    worker = outbox.worker("remote")
    yield
    assert json.loads(outbox.sendoff("subscribers --json"))["subscribers"][0]["broker"]["deleted"] == 2
    stop(worker)
    outbox.worker("remote")


@fires("SubscriberLagsAtBroker:remote")
def subscriber_behind_another_consumer(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=orders&ack_wait=1h")

    redis = ["redis-cli", "-p", str(port)]
    wait_until("Redis answers", lambda: subprocess.call([*redis, "PING"], stdout=subprocess.DEVNULL) == 0)
    run(*redis, "XGROUP", "CREATE", "orders", "remote", "0", "MKSTREAM", "ENTRIESREAD", "0")
    for entry in ["1-0", "2-0"]:
        run(*redis, "XADD", "orders", entry, "body", "fine")
    run(*redis, "XREADGROUP", "GROUP", "remote", "stranger", "COUNT", "1", "STREAMS", "orders", ">")

    outbox.worker("remote")
    yield
    run(*redis, "XACK", "orders", "remote", "1-0")


@fires("SubscriberIsFull:remote")
def full_subscriber(outbox: Outbox) -> Steps:
    start_redis(outbox, port := free_port())
    (outbox.folder / "broker").write_text(f"redis://127.0.0.1:{port}?stream=orders")
    with (outbox.folder / "sendoff.toml").open("a") as settings:
        settings.write("relay.intake_backlog_max = 1\n")

    outbox.worker("remote")
    for body in ["long", "fine"]:
        run("redis-cli", "-p", str(port), "XADD", "orders", "*", "body", body)
    yield
    outbox.fix_handler()
