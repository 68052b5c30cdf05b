"""Prints expected.txt: random expressions, with the times that cronsim 2.9 finds for them."""

import random
from datetime import UTC, datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

from cronsim import CronSim

# Days on which the clocks changed, so that later zone data gives the same times.
CHANGES = {
    "UTC": ["2024-02-29", "2024-12-31"],
    "Asia/Kathmandu": ["2024-02-29"],
    "Europe/Oslo": ["2021-03-28", "2021-10-31"],
    "America/New_York": ["2021-03-14", "2021-11-07"],
    "America/Santiago": ["2021-04-04", "2021-09-05"],
    "Australia/Sydney": ["2021-04-04", "2021-10-03"],
    "Pacific/Chatham": ["2021-04-04", "2021-09-26"],
}
FIELDS = [
    ["0", "30", "59", "*/20", "5,50", "10-40/15", "7/30"],
    ["*", "*", "0", "1", "2", "3", "23", "1-3", "*/2", "0,2,14", "2/6"],
    ["*"] * 9 + ["1-15", "31", "*/3", "4,7,28"],
    ["*"] * 9 + ["MAR-NOV", "*/3", "apr,OCT,12"],
    ["*"] * 6 + ["0", "7", "MON-FRI", "sat,SUN", "5-7", "*/2"],
]


def main() -> None:
    dice = random.Random(1)
    cases: dict[str, str] = {}
    while len(cases) < 300:
        fields = [dice.choice(values) for values in FIELDS]
        expression, zone = " ".join(fields), dice.choice(list(CHANGES))
        start = datetime.fromisoformat(dice.choice(CHANGES[zone])) - timedelta(minutes=dice.choice([1, 61]))
        start = start.replace(tzinfo=ZoneInfo(zone))
        # cronsim follows elapsed time if the minute or hour starts with a star. Sendoff does only for every hour.
        if fields[1] != "*":
            fields[:2] = fields[0].replace("*", "0-59"), fields[1].replace("*", "0-23")
        found = {at.astimezone(UTC) for at in islice(CronSim(" ".join(fields), start), 10)}
        minutes = [str(int(at.timestamp() - start.timestamp()) // 60) for at in sorted(found) if at.year < 2026]
        cases[expression] = f"{zone}|{start.isoformat()}|{' '.join(minutes)}"
    for expression, rest in cases.items():
        print(f"{expression}|{rest}")


if __name__ == "__main__":
    main()
