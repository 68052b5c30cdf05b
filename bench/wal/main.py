"""Drains a backlog of one-row transactions from the WAL to Kafka, with two binaries in turn."""

import argparse
import json
import os
import resource
import statistics
import subprocess
import time
from dataclasses import dataclass

import delay

PORT = int(os.environ["POSTGRES_PORT"])
BINARIES = {"this": os.environ["SENDOFF_BINARY"], "other": os.environ["OTHER_BINARY"]}


@dataclass(frozen=True)
class Backlog:
    messages: int
    body_bytes: int


SMALL = Backlog(messages=300_000, body_bytes=256)
LARGE = Backlog(messages=3_000, body_bytes=100_000)


@dataclass(frozen=True)
class Case:
    name: str
    backlog: Backlog
    round_trip_ms: int = 0
    sslmode: str = "disable"


CASES = [
    Case("near", SMALL),
    Case("tls", SMALL, sslmode="require"),
    Case("3ms", SMALL, round_trip_ms=3),
    Case("30ms", SMALL, round_trip_ms=30),
    Case("large", LARGE),
    Case("large-tls", LARGE, sslmode="require"),
]


@dataclass(frozen=True)
class Turn:
    per_second: float
    relay_us: float


def url(port: int = PORT, sslmode: str = "disable") -> str:
    return f"postgres://postgres@127.0.0.1:{port}/postgres?sslmode={sslmode}"


def sql(*statements: str) -> None:
    commands = [f"--command={statement}" for statement in statements]
    subprocess.run(["psql", "-Xq", "--set=ON_ERROR_STOP=1", url(), *commands], check=True)


def sendoff(side: str, store: str, slot: str, *arguments: str) -> str:
    settings = {
        "SENDOFF_STORE": store,
        "SENDOFF_TO": os.environ["KAFKA_URL"],
        "SENDOFF_RELAY_MODE": "wal",
        "SENDOFF_LAYOUT_NAME": "debezium",
        "SENDOFF_WAL_SLOT": slot,
        "PATH": os.environ["PATH"],
    }
    command = [BINARIES[side], *arguments, "--log-level", "error"]
    return subprocess.run(command, env=settings, check=True, stdout=subprocess.PIPE, text=True).stdout


def write(backlog: Backlog) -> None:
    # Random text, because neither PostgreSQL nor Kafka should compress it.
    note = f"SELECT string_agg(md5(random()::text), '') FROM generate_series(1, {backlog.body_bytes // 32 - 1})"
    sql(
        "SET synchronous_commit = off",
        f"""DO $$ DECLARE note text := ({note}); BEGIN FOR n IN 1..{backlog.messages} LOOP
            INSERT INTO outboxevent
            VALUES (gen_random_uuid(), 'order', n % 10000, 'Placed', jsonb_build_object('order', n, 'note', note));
            COMMIT;
        END LOOP; END $$""",
        "VACUUM ANALYZE",
        "CHECKPOINT",
    )


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def drain(side: str, store: str, slot: str, messages: int) -> Turn:
    """The time includes the relay's start and stop."""
    os.sync()
    cpu_before = children_cpu_seconds()
    began = time.monotonic()

    summary = json.loads(sendoff(side, store, slot, "relay", "--once", "--json"))

    seconds = time.monotonic() - began
    cpu_seconds = children_cpu_seconds() - cpu_before

    confirmed = summary["tally"]["confirmed"]
    if confirmed != messages:
        raise SystemExit(f"{side} published {confirmed} of {messages}")

    sendoff("this", url(), slot, "wal", "drop", "--force")
    return Turn(messages / seconds, 1e6 * cpu_seconds / messages)


def spread(values: list[float], digits: int) -> str:
    median = statistics.median(values)
    return f"{median:,.{digits}f} ({min(values):,.{digits}f}–{max(values):,.{digits}f})"


def print_row(case: Case, rounds: list[dict[str, Turn]]) -> None:
    rates = [spread([turns[side].per_second for turns in rounds], 0) for side in BINARIES]
    rate_ratio = spread([turns["this"].per_second / turns["other"].per_second for turns in rounds], 2)
    cpu_ratio = spread([turns["this"].relay_us / turns["other"].relay_us for turns in rounds], 2)

    print("|", " | ".join([case.name, *rates, rate_ratio, cpu_ratio]), "|", flush=True)


def measure(backlog: Backlog, cases: list[Case], round_count: int) -> None:
    """The backlog is written once. Every turn reads it from a slot that was created beforehand."""
    warm_ups = len(BINARIES)
    slots = [f"turn{number}" for number in range(warm_ups + len(cases) * round_count * len(BINARIES))]
    for slot in slots:
        sendoff("this", url(), slot, "wal", "init")
    write(backlog)

    for side in BINARIES:
        drain(side, url(), slots.pop(), backlog.messages)

    for case in cases:
        port = delay.start(PORT, case.round_trip_ms) if case.round_trip_ms else PORT
        store = url(port, case.sslmode)

        rounds = []
        for number in range(round_count):
            sides = sorted(BINARIES, reverse=number % 2 == 0)
            rounds.append({side: drain(side, store, slots.pop(), backlog.messages) for side in sides})
        print_row(case, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/run wal")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default=",".join(case.name for case in CASES))
    options = parser.parse_args()

    sql("CREATE TABLE outboxevent (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb)")
    print("| case | this, messages/s | other | ratio | ratio of the relay's CPU |\n|---|--:|--:|--:|--:|")

    for backlog in [SMALL, LARGE]:
        cases = [case for case in CASES if case.backlog == backlog and case.name in options.only.split(",")]
        if cases:
            measure(backlog, cases, options.rounds)


if __name__ == "__main__":
    main()
