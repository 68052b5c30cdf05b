"""Runs the `sendoff` binary named by the first argument, and a headless Chromium."""

import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright

TIMEOUT_S = 60
LOG = Path("sendoff.log")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("SENDOFF_")}
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)


def sendoff(*arguments: str, stdin: str = "", code: int = 0) -> None:
    command = [sys.argv[1], *arguments]
    done = subprocess.run(
        command, input=stdin, text=True, env=ENVIRONMENT, capture_output=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == code, done


@contextmanager
def server(*arguments: str) -> Iterator[str]:
    """Yields the console URL that the program prints."""
    with LOG.open("w") as log:
        process = subprocess.Popen([sys.argv[1], *arguments], env=ENVIRONMENT, stdout=log, stderr=log)
    url = re.compile(r"(http://\S+/console\S*)\n")
    try:
        until(lambda: url.search(LOG.read_text()) or process.poll() is not None)
        yield url.findall(LOG.read_text())[0]
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0
    except BaseException:
        print(LOG.read_text()[-3000:], file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()


@contextmanager
def receiver(respond: Callable[[str], tuple[int, str]]) -> Iterator[str]:
    """Yields the URL of a webhook. `respond` maps a request's body to a status and a response."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            status, text = respond(self.rfile.read(int(self.headers["content-length"])).decode())
            self.send_response(status)
            self.send_header("content-length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{webhook.server_port}/"
        webhook.shutdown()


@contextmanager
def browser() -> Iterator[Page]:
    """Fails on a script error or a violation of the content security policy."""
    chromium = shutil.which("chromium")
    assert chromium, "chromium is not on the PATH"
    errors: list[str] = []
    logged: list[str] = []
    with sync_playwright() as playwright:
        chrome = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = chrome.new_page(viewport={"width": 1280, "height": 900})
        page.set_default_timeout(TIMEOUT_S * 1000)
        expect.set_options(timeout=TIMEOUT_S * 1000)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda message: logged.append(message.text))
        try:
            yield page
        except Exception:
            print(page.url, page.inner_text("body"), file=sys.stderr)
            raise
        chrome.close()
    errors += [line for line in logged if "Content Security Policy" in line]
    assert not errors, errors


def click(page: Page, *labels: str) -> None:
    """Clicks links and buttons, each by its exact label."""
    for label in labels:
        link = page.get_by_role("link", name=label, exact=True)
        link.or_(page.get_by_role("button", name=label, exact=True)).click()
