"""Takes the README's and the manual's screenshots. Run it through scripts/screenshot."""

import sys
from pathlib import Path

from harness import browser, click, receiver, sendoff, server
from playwright.sync_api import Page
from scenarios import ADMIN, OPERATOR, STORE, log_in, shows


def overview(page: Page) -> None:
    with server("up", "--port", "0") as link:
        page.goto(link)
        for label, wait_s in [
            ("Overview", 20),
            ("Take the target down", 8),
            ("Bring the target back", 20),
            ("Send a bad message", 10),
        ]:
            click(page, label)
            page.wait_for_timeout(wait_s * 1000)
        page.mouse.move(0, 0)
        page.screenshot(path=f"{sys.argv[2]}/console.png", full_page=True)
        click(page, "Break the mailer", "email")
        page.wait_for_timeout(40_000)
        page.screenshot(path=f"{sys.argv[2]}/console-subscriber.png", full_page=True)


def messages(page: Page) -> None:
    Path("sendoff.toml").write_text(STORE + ADMIN)
    sendoff("migrate")
    for step in ["placed", "paid"]:
        sendoff("send", "--topic", f"orders.{step}", "--key", "ada", "--id", f"order-1041-{step}", "{}")
    for number, key in enumerate(["grace", "linus"], 1):
        sendoff("send", "--topic", "reminders", "--key", key, "--id", f"reminder-{number}", "--at", "+3h", "{}")
    with receiver(lambda _: (500, "")) as url, server("relay", "--listen", "127.0.0.1:0", "--to", url) as base:
        log_in(page, f"{base}/messages", OPERATOR)
        page.wait_for_timeout(10_000)
        shows(page, "#messages", "holds 1")
        page.get_by_label("Select order-1041-placed").check()
        page.mouse.move(0, 0)
        page.screenshot(path=f"{sys.argv[2]}/console-messages.png", full_page=True)


with browser() as opened:
    opened.set_viewport_size({"width": 1280, "height": 960})
    overview(opened)
    messages(opened)
