"""Takes the README's screenshot of the demo after an outage. Run it through scripts/screenshot."""

import sys

from harness import browser, click, server

with browser() as page, server("up", "--port", "0", "--rate", "100") as link:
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
    page.screenshot(path=sys.argv[2], full_page=True)
