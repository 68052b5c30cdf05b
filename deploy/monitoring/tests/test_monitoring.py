"""Evaluates the alert rules and the dashboard's queries in a Prometheus that scrapes real relays.

Each state has its own outbox, and all run at once. The rules keep their durations, so this takes eight minutes.
"""

import json
import math
import re
import signal
import time
import unittest
from contextlib import ExitStack
from pathlib import Path

from services import (
    Outbox,
    Prometheus,
    Receiver,
    refusing_url,
    run,
    start_postgres,
    wait_until,
)

DEPLOY = Path(__file__).resolve().parents[2]
RULES = (DEPLOY / "helm/sendoff/alerts.yaml").read_text()
DASHBOARD = json.loads((DEPLOY / "monitoring/dashboard.json").read_text())

# Every alert that fires in each state.
ALERTS: dict[str, set[str]] = {
    "healthy": set(),
    "idle": set(),
    "paused": set(),
    "no_relay": {"NoRelayReady"},
    "standby": {"NoLaneOwner"},
    "target_down": {"OutboxTargetDown", "OutboxStalled", "OutboxLags"},
    "failing": {"PublishesFail", "MessageKeepsFailing", "OutboxStalled", "OutboxLags"},
    "one_failing": {"MessageKeepsFailing", "OutboxLags"},
    "blocking": {"MessageKeepsFailing", "OutboxStalled", "OutboxLags"},
    "quarantine": {"OutboxQuarantine"},
    "inbox_quarantine": {"InboxQuarantine"},
    "hidden": {"OutboxHidesRows"},
    "fenced": {"RelayIsFenced"},
    "unread_slot": {"WalSlotLags"},
}


def start_outboxes(stack: ExitStack, receiver: Receiver) -> dict[str, Outbox]:
    server = start_postgres(stack)
    jobs = {"target_down": Outbox(stack, refusing_url(stack))}
    for job in ["healthy", "unread_slot"]:
        run("psql", "-X", f"{server}/postgres", "-c", f"CREATE DATABASE {job}")
        jobs[job] = Outbox(stack, receiver.url, f"{server}/{job}")
        jobs[job].sendoff("wal", "init", "--slot", job)
    jobs |= {job: Outbox(stack, receiver.url) for job in ALERTS.keys() - jobs.keys()}

    jobs["idle"].send("204", "--at", "2999-01-01T00:00:00Z")
    jobs["paused"].sendoff("pause", "--topic", "orders")
    for job in ["paused", "paused", "target_down"]:
        jobs[job].send("204", "--key", "ada")
    for key in "abc":
        jobs["failing"].send("500", "--key", key)
    for job, behind in [("one_failing", 2), ("blocking", 11)]:
        for status in ["500", *["204"] * behind]:
            jobs[job].send(status, "--key", "ada")
    for job in ["idle", "paused", "target_down", "failing", "one_failing", "blocking"]:
        jobs[job].backdate()
    jobs["quarantine"].send("422")
    jobs["inbox_quarantine"].sql(
        "INSERT INTO sendoff_inbox_quarantine"
        " (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)"
        " VALUES ('billing', 'shop', '1', 'orders', '{}', x'', 'permanent', 'refused', 1, 0)"
    )

    jobs["hidden"].sendoff("migrate", "--layout", "babelqueue")
    jobs["hidden"].sql("INSERT INTO babelqueue_outbox (queue, body, status, created_at) VALUES ('q', '', 'busy', 0)")

    jobs["hidden"].relay("--layout", "babelqueue")
    jobs["healthy"].relay("--mode", "wal", "--slot", "healthy")
    jobs["failing"].relay("--backoff-max", "1s")
    for job in ["one_failing", "one_failing", "blocking"]:
        jobs[job].relay()
    jobs["standby"].relay(scraped=False)
    for job in ["idle", "idle", "paused", "standby", "target_down", "quarantine", "inbox_quarantine", "unread_slot"]:
        jobs[job].relay()
    jobs["no_relay"].relay().terminate()
    return jobs


def start(stack: ExitStack) -> tuple[Prometheus, Outbox]:
    receiver = Receiver(stack)
    jobs = start_outboxes(stack, receiver)
    fenced = jobs["fenced"]
    first = fenced.relay("--lease", "10m", "--publish-timeout", "9m")
    prometheus = Prometheus(stack, RULES, jobs)

    # The counter must be scraped before it rises.
    wait_until("it is scraped", lambda: prometheus.query('sendoff_relay_lanes_owned{job="fenced"} > 0'))
    fenced.send("hold")
    wait_until("the publish has started", receiver.holding.is_set)
    # Holding the write lock, so that the relay cannot be stopped with it.
    with fenced.transaction() as database:
        first.send_signal(signal.SIGSTOP)
        for table in ["sendoff_lane", "sendoff_relay"]:
            database.execute(f"UPDATE {table} SET lease_until = 0")
    fenced.sendoff("relay", "--once", "--to", "file:out.jsonl", "--log-level", "error")
    receiver.release.set()
    first.send_signal(signal.SIGCONT)
    return prometheus, jobs["healthy"]


class Monitoring(unittest.TestCase):
    prometheus: Prometheus

    @classmethod
    def setUpClass(cls) -> None:
        cls.prometheus, healthy = start(cls.enterClassContext(ExitStack()))
        deadline = time.monotonic() + 600
        while time.monotonic() < deadline and not all(ALERTS[job] <= cls.fired(job) for job in ALERTS):
            healthy.send("204")
            time.sleep(3)

    @classmethod
    def fired(cls, job: str) -> set[str]:
        """The alerts that have fired at any time."""
        series = cls.prometheus.query(f'count_over_time(ALERTS{{job="{job}", alertstate="firing"}}[1h])')
        return {one["metric"]["alertname"] for one in series}

    def test_each_state_fires_its_alerts_and_no_others(self) -> None:
        self.assertEqual({job: self.fired(job) for job in ALERTS}, ALERTS)

    def test_every_rule_has_a_state(self) -> None:
        self.assertEqual(set(re.findall(r"alert: (\w+)", RULES)), set().union(*ALERTS.values()))

    def test_no_alert_is_about_to_fire_on_a_healthy_relay(self) -> None:
        self.assertEqual(self.prometheus.query('ALERTS{job=~"healthy|idle|paused"}'), [])

    def test_every_summary_is_filled_in(self) -> None:
        summaries = [alert["annotations"]["summary"] for alert in self.prometheus.api("alerts")["alerts"]]
        self.assertIn("Delivery has stalled: target", summaries)
        for summary in summaries:
            self.assertNotRegex(summary, r"\{\{|<error|<no value>|^ |  | $")

    def test_every_query_of_the_dashboard_returns_data(self) -> None:
        for panel in DASHBOARD["panels"]:
            for target in panel["targets"]:
                # Only the causes of a stall are hidden while there is none.
                job = "target_down" if target["expr"].endswith("> 0") else "healthy"
                expression = target["expr"].replace("$job", job).replace("$__rate_interval", "1m")
                with self.subTest(expression):
                    series = self.prometheus.query(expression)
                    self.assertTrue(series)
                    for one in series:
                        self.assertTrue(math.isfinite(float(one["value"][1])), one)
                        self.assertLessEqual(set(re.findall(r"{{(\w+)}}", target["legendFormat"])), set(one["metric"]))

    def test_the_dashboard_offers_every_job_with_a_relay(self) -> None:
        (variable,) = (one for one in DASHBOARD["templating"]["list"] if one["type"] == "query")
        ((metric, label),) = re.findall(r"label_values\((\w+), (\w+)\)", variable["query"])
        jobs = self.prometheus.api(f"label/{label}/values", {"match[]": metric})
        self.assertEqual(set(jobs), ALERTS.keys() - {"no_relay"})
