"""The shop, on SQLite. It publishes to SHOP_BROKER, and reads billing's replies from BILLING_BROKER.

`shop.py serve` runs its worker. `shop.py sell MONTH` sends a month's orders, and its renewals as a batch.
"""

import os
import sqlite3
import sys
import time

import sendoff

CUSTOMERS = 10
ORDERS = 200
RENEWALS = 100

TABLES = """
CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, customer TEXT);
CREATE TABLE IF NOT EXISTS reports (month TEXT, paid INTEGER, cents INTEGER, declined TEXT);
"""

sendoff.configure(source="shop")


def connect() -> sqlite3.Connection:
    return sqlite3.connect("shop.db", timeout=30, check_same_thread=False)


def sell(db: sqlite3.Connection, month: str) -> None:
    renewals = [
        {"topic": "renewals.due", "id": f"{month}/{account:03}", "json": {"account": account}}
        for account in range(1, RENEWALS + 1)
    ]
    with db:
        sendoff.barrier.fan_out(db, month, renewals, continue_with="renewals.finished")

    for number in range(ORDERS):
        customer = f"customer-{number % CUSTOMERS}"
        with db:
            order = db.execute("INSERT INTO orders (customer) VALUES (?)", [customer]).lastrowid
            sendoff.send(db, "orders.placed", key=customer, json={"order": order})
        time.sleep(0.03)


# Topics without a local subscriber go to `to`.
worker = sendoff.Worker(connect, store="sqlite:shop.db", to=os.environ["SHOP_BROKER"])


@worker.subscribe("replies", "renewals.answered", broker=os.environ["BILLING_BROKER"])
def acknowledge(tx: sqlite3.Connection, message: sendoff.Message) -> None:
    reply = message.json()
    if "error" in reply:
        sendoff.barrier.ack(tx, reply["batch"], reply["member"], ok=False, error=reply["error"])
    else:
        sendoff.barrier.ack(tx, reply["batch"], reply["member"], result=reply["cents"])


@worker.subscribe("report", "renewals.finished")
def report(tx: sqlite3.Connection, message: sendoff.Message) -> None:
    month = message.json()["barrier"]
    members = sendoff.barrier.results(tx, month)

    payments = [member.result for member in members if member.status == "ok"]
    declined = [member.member for member in members if member.status == "failed"]
    tx.execute("INSERT INTO reports VALUES (?, ?, ?, ?)", [month, len(payments), sum(payments), " ".join(declined)])


def main() -> None:
    db = connect()
    match sys.argv[1:]:
        case ["serve"]:
            sendoff.migrate(db)
            db.executescript(TABLES)
            worker.run()
        case ["sell", month]:
            sell(db, month)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
