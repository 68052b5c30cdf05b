"""Relays from the shared PostgreSQL to the shared Kafka."""

import json
import os
import socket
from pathlib import Path

from support import TIMEOUT_S, run

KAFKA = Path(os.environ["SENDOFF_TEST_KAFKA_FOLDER"])
PORTS = json.loads((KAFKA / "ports.json").read_text())
KAFKA_URL = f"kafkas://shop:hush@127.0.0.1:{PORTS['SASLTLS']}?sasl.mechanism=SCRAM-SHA-512"
POSTGRES_URL = os.environ["SENDOFF_TEST_POSTGRES_URL"]


def kafka(*words: str) -> list:
    """Calls Kafka's Java clients through Broker.java."""
    with socket.create_connection(("127.0.0.1", PORTS["control"]), TIMEOUT_S) as connection:
        connection.sendall(json.dumps(words).encode())
        connection.shutdown(socket.SHUT_WR)
        reply = json.load(connection.makefile())
    assert "Ok" in reply, reply
    return reply["Ok"]


def relay_postgres_to_kafka(command: list[str | Path], name: str, ca: Path, compression: str) -> None:
    store = ("--store", POSTGRES_URL, "--schema", name)
    run(*command, "migrate", *store)
    send = f"SELECT {name}.send_json('{name}', key => 'ada', body => to_jsonb(n)) FROM generate_series(1, 200) n"
    run("psql", "-X", POSTGRES_URL, "-c", send)
    url = f"{KAFKA_URL}&ca={ca}&compression.type={compression}"
    run(*command, "relay", *store, "--to", url, "--once", "--max-wait", "120s")
    assert [record[3] for record in kafka("consume", name)] == [str(n) for n in range(1, 201)]
    run("psql", "-X", POSTGRES_URL, "-c", f"DROP SCHEMA {name} CASCADE")
