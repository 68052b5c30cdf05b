"""The console's browser tests. In an empty folder, run: scenarios.py BINARY SCENARIO"""

import json
import re
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from harness import LOG, browser, click, receiver, sendoff, server, until
from playwright.sync_api import Page, expect

OPERATOR, READER, TENANT = "an-operators-token", "a-read-only-token", "a-token-for-a-tenant"
ADMIN = f'[admin]\noperator_tokens = "ops:{OPERATOR}"\nread_tokens = "viewer:{READER}"\nbodies = "operators"\n'
STORE = 'store = "sqlite:shop.db"\n'
HOST = f"""
db.url = "sqlite:shop.db"
queue.url = "store:"
http.listen = "127.0.0.1:0"
tenant.acme = {{ scripts = "acme", cpu_ms = 200, callback_tokens = ["{TENANT}"] }}
"""
HOOK = """function on_callback(ctx, request)
  while request.body == "spin" do end
  error(request.body)
end"""


def sql(statement: str, *values: object) -> None:
    with closing(sqlite3.connect("shop.db", timeout=60, isolation_level=None)) as database:
        database.execute(statement, values)


def log_in(page: Page, url: str, token: str) -> None:
    page.goto(url)
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    page.wait_for_url(url)


def shows(page: Page, selector: str, text: str) -> None:
    expect(page.locator(selector)).to_contain_text(text)


def requeue_a_bad_message(page: Page) -> None:
    click(page, "Send a bad message", "Open quarantine")
    page.wait_for_url("**/quarantine")
    page.keyboard.press("/")
    expect(page.get_by_label("Id", exact=True)).to_be_focused()
    page.keyboard.press("Tab")
    page.keyboard.type("invoices.*\n")
    page.wait_for_url(re.compile("topic=invoices"))
    shows(page, "#messages", "holds 2")
    page.get_by_role("link", name="-created").click()
    shows(page, "article", "unknown currency")
    shows(page, "article", "Hidden.")
    delivered = Path("demo/delivered.jsonl")
    assert "invoices" not in delivered.read_text()
    click(page, "Requeue", "Requeue 1 message")
    shows(page, "main", "Requeued 1 message")
    until(lambda: "invoices.paid" in delivered.read_text())
    assert re.findall(r"invoices\.(\w+)", delivered.read_text()) == ["created", "sent", "paid"]
    assert re.search(r'token_name="?api-token"? action="?retry', LOG.read_text())


def watch_a_barrier(page: Page, base: str) -> None:
    sendoff("barrier", "create", "report", "--members-file", "-", "--probe-sql", "SELECT 'b'", stdin="a\nb\nc\nd\n")
    sendoff("barrier", "ack", "report", "a")
    page.goto(f"{base}/barriers")
    click(page, "report", "Reconcile", "Run the probe")
    shows(page, "#barrier", "2 of 4 resolved")
    page.get_by_role("link", name="Exclude").first.click()
    click(page, "Exclude 1 member")
    shows(page, "#barrier", "3 of 4 resolved")
    tab = page.get_by_role("link", name="Resolved")
    tab.focus()
    sendoff("barrier", "ack", "report", "d")
    shows(page, "#barrier", "Complete")
    expect(tab).to_be_focused()


def break_a_subscriber(page: Page, root: str) -> None:
    sendoff("retention", "--keep", "1h")
    click(page, "Overview", "Break the mailer")
    shows(page, "#demo", "Repair the mailer")
    orders = [page.request.post(f"{root}/orders", data={"customer": name}).json()["id"] for name in "abc"]
    shows(page, "#health", "Subscriber email keeps failing")
    click(page, "Open the subscriber")
    expect(page.locator("#errors tbody tr")).to_have_count(1)
    expect(page.locator("canvas")).to_have_count(3)
    click(page, "Pause", "Pause the subscriber", "Resume", "Resume the subscriber", "Overview", "Repair the mailer")
    expect(page.locator("#health .good")).to_be_visible()
    page.get_by_label("Find a message").fill("a")
    click(page, "Search")
    expect(page.locator("#outcomes .good")).to_have_count(3)
    page.get_by_role("link", name=orders[0]).first.click()
    page.get_by_role("row", name="email").get_by_role("link", name="Run again").click()
    click(page, "Run the handler again")
    expect(page.get_by_role("row", name="email Handled")).to_have_count(2)
    expect(page.get_by_role("row", name="shipping")).to_have_count(1)


def demo(page: Page) -> None:
    Path("sendoff.toml").write_text('store = "sqlite:demo/shop.db"\nrelay = { backoff_max = "1s", cancel_after = "50s" }')
    with server("up", "--data", "demo", "--port", "0", "--rate", "0") as link:
        base = link.split("/login")[0]
        root = base.removesuffix("/console")
        page.goto(link)
        page.wait_for_url(base)
        assert page.evaluate("document.cookie") == ""
        assert link.split("#")[1] not in page.request.get(root).text()
        assert Path("demo/api-token").read_text().strip() not in LOG.read_text()
        requeue_a_bad_message(page)
        watch_a_barrier(page, base)
        break_a_subscriber(page, root)

        click(page, "Overview", "Take the target down")
        shows(page, "#demo", "Bring the target back")
        order = page.request.post(f"{root}/orders").json()["id"]
        shows(page, "#health", "Target default is down")
        click(page, "Run doctor")
        shows(page, "main", "target default is down: Connection refused")
        click(page, "Overview", "10 minutes")
        expect(page.locator("canvas")).to_have_count(3)
        click(page, "Bring the target back")
        expect(page.locator("#health .good")).to_be_visible()
        until(lambda: order in Path("demo/delivered.jsonl").read_text())
        click(page, "Start a batch")
        shows(page, "#barrier", "50 of 50 resolved")
        click(page, "Overview", "Wait for a partner")
        shows(page, "#barrier", "of 1,000 resolved")
    expect(page.locator("#offline")).to_be_visible()


def marked(field: str) -> str:
    return f"\"'><i/data-injected>{field}&amp;</i>"


def fill_with_markup() -> None:
    columns = "id, source, topic, key, last_error, quarantine_reason"
    values = [marked(column) for column in columns.split(", ")]
    insert = f"INSERT INTO sendoff_outbox ({columns}, body, quarantined_at) VALUES (?, ?, ?, ?, ?, ?, ?, 1)"
    sql(insert, *values, marked("body").encode())
    failures = json.dumps([{"at": 2, "error": marked("attempt")}])
    headers = json.dumps({marked("name"): marked("value")})
    update = "UPDATE sendoff_outbox SET created_at = 1, failures = ?, headers = ?, last_response = ?"
    sql(update, failures, headers, marked("response"))
    columns = "id, source, topic, key, error, reason"
    values = [marked(f"their_{column}") for column in columns.split(", ")]
    insert = f"INSERT INTO sendoff_inbox_quarantine ({columns}, consumer, headers, body, attempts, quarantined_at)"
    sql(f"{insert} VALUES (?, ?, ?, ?, ?, ?, 'mail', '{{}}', x'', 1, 1)", *values)
    sendoff("pause", "--key", marked("paused"), "--reason", marked("note"))
    barrier = marked("barrier")
    sendoff("barrier", "create", barrier, "--members-file", "-", stdin=f"{marked('member')}\nb\n")
    sendoff("barrier", "ack", barrier, "b", "--failed", "--error", marked("failure"))
    sendoff("barrier", "ack", barrier, marked("MEMBER"), code=8)


def markup(page: Page) -> None:
    Path("sendoff.toml").write_text(STORE)
    Path("host.toml").write_text(HOST + ADMIN)
    Path("acme").mkdir()
    Path("acme/hook.lua").write_text(HOOK)
    sendoff("migrate")
    fill_with_markup()
    message, barrier = quote(marked("id")), quote(marked("barrier"))
    page.set_viewport_size({"width": 360, "height": 740})
    with server("host") as base:
        api, headers = base.replace("/console", "/v1"), {"authorization": f"Bearer {TENANT}"}
        for body in ["spin", marked("raised")]:
            assert page.request.post(f"{api}/tenants/acme/callbacks/hook", data=body, headers=headers).status == 500
        assert page.request.get(f"{api}/tenants", headers=headers).status == 401
        log_in(page, f"{base}/tenants", OPERATOR)
        shows(page, "tr:has-text('raised') [data-label=Line]", "3")
        shows(page, ".facts", "_limit")
        for path, fields in {
            "": "",
            "/tenants": "raised",
            "/messages": "id topic key last_error",
            f"/messages?id={message}": "id source topic key quarantine_reason attempt name value response body",
            f"/messages?id={quote(marked('their_id'))}": "their_id their_source their_error",
            "/quarantine": "id topic key last_error quarantine_reason their_id their_topic their_key their_error",
            "/confirm/messages/discard?state=quarantined": "id topic key last_error",
            "/confirm/inbox/discard?consumer=mail": "their_id their_topic their_key their_error",
            f"/confirm/discard?id={message}": "id",
            "/barriers": "barrier",
            f"/barriers?id={barrier}": "barrier member MEMBER",
            f"/barriers?id={barrier}&show=failed": "failure",
            f"/barriers?id={message}": "id",
            "/pauses": "paused note",
            "/doctor": "id paused",
        }.items():
            page.goto(base + path)
            text = page.inner_text("main")
            assert all(marked(field) in text for field in fields.split()), (path, text)
            assert page.locator("[data-injected]").count() == 0, path
            assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{path} is too wide"
        expect(page.get_by_role("link", name="Doctor")).to_be_in_viewport()
        click(page, "Log out")
        page.wait_for_url("**/login")
        log_in(page, f"{base}/quarantine", READER)
        expect(page.locator("main [type=checkbox], main [href*=confirm], main [formaction]")).to_have_count(0)
        click(page, marked("id"))
        shows(page, "article", "Hidden.")
        assert not any(marked(field) in page.inner_text("main") for field in ["value", "response", "body"])
        expect(page.get_by_text("Discard", exact=True)).to_have_count(0)


def servers(page: Page) -> None:
    Path("sendoff.toml").write_text(STORE + ADMIN)
    sendoff("migrate")
    with server("serve", "--listen", "127.0.0.1:0") as base:
        log_in(page, f"{base}/pauses", OPERATOR)
        page.get_by_label("Name").fill("orders.>")
        click(page, "Pause", "Pause publishing", "Resume", "Resume publishing")
        shows(page, "main", "Nothing is paused")
        click(page, "Overview")
        sql("ALTER TABLE sendoff_outbox RENAME TO moved")
        shows(page, "main", "Store unavailable")
        sql("ALTER TABLE moved RENAME TO sendoff_outbox")
        shows(page, "main", "No worker or relay is running")

    sql("CREATE TABLE letters (no INTEGER PRIMARY KEY, about TEXT, body TEXT, state TEXT)")
    sql("INSERT INTO letters VALUES (1, 'mail', 'first', 'dead'), (2, 'mail', 'second', 'dead')")
    layout = {"name": "custom", "table": "letters", "order": "no", "id": "no", "topic": "about", "body": "body"}
    layout |= {"status": "state", "status_words": "new, sent, dead"}
    lines = "".join(f"layout.{key} = {json.dumps(value)}\n" for key, value in layout.items())
    Path("sendoff.toml").write_text(STORE + 'source = "post"\n' + lines + ADMIN)
    with server("relay", "--listen", "127.0.0.1:0", "--to", "file:out.jsonl") as base:
        log_in(page, base, OPERATOR)
        click(page, "Open quarantine", "1", "Discard", "Discard 1 message", "Requeue group", "Requeue 1 message")
        until(lambda: "second" in Path("out.jsonl").read_text())
        assert "first" not in Path("out.jsonl").read_text()
        click(page, "Doctor")
        shows(page, "main", "out.jsonl is writable")


def large(page: Page) -> None:
    Path("sendoff.toml").write_text(STORE + ADMIN)
    sendoff("migrate")
    sql("""WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 5501)
           INSERT INTO sendoff_outbox (id, source, topic, quarantined_at, quarantine_reason)
           SELECT n, 'shop', 'orders', 1, iif(n <= 5500, 'permanent', 'too_large') FROM s""")
    with server("serve", "--listen", "127.0.0.1:0") as base:
        log_in(page, f"{base}/doctor", OPERATOR)
        shows(page, "main", "at least 5,000 in quarantine")
        click(page, "Overview")
        shows(page, "#totals", "5,000+")
        page.goto(f"{base}/quarantine")
        shows(page, "#groups", "2,000+")
        shows(page, "main", "Newer messages may have other reasons.")
        click(page, "Count further")
        shows(page, "#groups", "5,500")
        shows(page, "#groups", "too_large")
        page.goto(f"{base}/quarantine")
        click(page, "Discard group", "Discard 5,500 messages")
        shows(page, "main", "Discarded 5,500 messages.")
        shows(page, "#groups", "too_large")


def discard_the_poison(page: Page, delivered: list[str]) -> None:
    expect(page.locator("#states")).to_contain_text(re.compile(r"Delayed [\d,]+\+"))
    page.get_by_role("link", name="Retrying 1").click()
    expect(page.locator("#messages tbody tr")).to_have_count(1)
    click(page, "poison")
    shows(page, "article", "no such customer")
    expect(page.locator("article .attempts dd").nth(1)).to_contain_text("500")
    click(page, "ada")
    shows(page, "#states", "Held 3")
    page.get_by_role("link", name="Retrying 1").click()
    page.get_by_label("Select poison").check()
    click(page, "Discard")
    shows(page, ".confirm tbody", "poison")
    assert delivered == []
    click(page, "Discard 1 message")
    shows(page, "tr:has-text('poison') [data-label=Result]", "Discarded")
    click(page, "ada")
    shows(page, "#messages", "No messages found")
    until(lambda: delivered == ["first", "second", "third"])


def cancel_with_the_keyboard(page: Page, base: str) -> None:
    page.goto(f"{base}/messages?state=due_later")
    page.get_by_label("Select all on this page").focus()
    for key in ["ArrowDown", "Space", "ArrowDown", "ArrowDown", "Space"]:
        page.keyboard.press(key)
    sendoff("send", "--topic", "later", "--at", "+5m", "x")
    shows(page, "#topics", "later")
    expect(page.get_by_label("Select reminder-3", exact=True)).to_be_focused()
    page.reload()
    shows(page, "output", "2 selected")
    page.get_by_label("Select reminder-3", exact=True).press("Enter")
    expect(page.get_by_role("button", name="Retry now")).to_be_focused()
    click(page, "Cancel", "Go back")
    shows(page, "output", "2 selected")
    click(page, "Cancel", "Cancel 2 messages")
    expect(page.locator("tbody .entry a")).to_have_text(["reminder-1", "reminder-3"])


def stuck(page: Page) -> None:
    delivered: list[str] = []
    arrived, answer = threading.Event(), threading.Event()

    def respond(body: str) -> tuple[int, str]:
        if body == "poison":
            return 500, "no such customer"
        if body == "slow":
            arrived.set()
            answer.wait()
            return 500, ""
        delivered.append(body)
        return 200, ""

    Path("sendoff.toml").write_text(STORE + 'webhook.answer_timeout = "5m"\n' + ADMIN)
    sendoff("migrate")
    sendoff("retention", "--keep", "1h")
    sql("""WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 10000)
           INSERT INTO sendoff_outbox (id, source, topic, due_at)
           SELECT 'reminder-' || n, 'shop', 'reminders', (unixepoch() + 600 + n) * 1000000 FROM s""")
    for body in ["poison", "first", "second", "third"]:
        sendoff("send", "--topic", "orders.placed", "--key", "ada", "--id", body, body)
    with receiver(respond) as url, server("relay", "--listen", "127.0.0.1:0", "--to", url) as base:
        log_in(page, f"{base}/messages", OPERATOR)
        discard_the_poison(page, delivered)

        click(page, "Published")
        page.get_by_label("Select second").check()
        click(page, "Resend", "Resend 1 message")
        until(lambda: delivered[3:] == ["second"])
        cancel_with_the_keyboard(page, base)

        sendoff("send", "--topic", "orders.placed", "--id", "slow", "slow")
        until(arrived.is_set)
        page.goto(f"{base}/messages?id=slow")
        page.locator("article").get_by_role("link", name="Quarantine").click()
        click(page, "Quarantine 1 message")
        shows(page, "td[data-label=Result]", "In flight")
        answer.set()
        click(page, "Try again")
        shows(page, "td[data-label=Result]", "Quarantined")


def locked(page: Page) -> None:
    url = Path("store.url").read_text()
    Path("sendoff.toml").write_text(f"store = {json.dumps(url)}\n{ADMIN}")
    sendoff("migrate")
    with server("relay", "--listen", "127.0.0.1:0", "--to", "file:out.jsonl") as base:
        log_in(page, base, READER)
        with subprocess.Popen(["psql", "-XqAt", url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
            assert psql.stdin and psql.stdout
            print("BEGIN; LOCK sendoff.outbox; SELECT pg_backend_pid();", file=psql.stdin, flush=True)
            pid = psql.stdout.readline().strip()
            page.goto(f"{base}/messages")
            assert f"pg_terminate_backend({pid})" in page.inner_text("main")
        shows(page, "main", "No messages found")


if __name__ == "__main__":
    with browser() as opened:
        {one.__name__: one for one in [demo, markup, servers, large, stuck, locked]}[sys.argv[2]](opened)
