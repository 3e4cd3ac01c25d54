#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The metrics, the alert rules and the dashboard, as judged by Prometheus' own programs."""
import json
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from support import Json, Lab, wait_for

SHIPPED = support.ROOT / "tools/monitoring"
RULE_TESTS = Path(__file__).with_name("alerts_test.yml")
VARIABLES = {"$job": ".*", "$instance": ".*", "$__rate_interval": "1m", "$__range": "1m"}


@support.needs("promtool")
class Rules(unittest.TestCase):
    def test_every_alert_fires_when_it_should(self) -> None:
        done = support.run("promtool", "test", "rules", str(RULE_TESTS))
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertEqual(set(re.findall(r"alert: (\w+)", (SHIPPED / "alerts.yml").read_text())),
                         set(re.findall(r"alertname: (\w+)", RULE_TESTS.read_text())))


@support.needs("prometheus", "promtool")
class Scraped(unittest.TestCase):
    """Prometheus runs on node 1, because the lab's network cannot be reached from outside."""

    def setUp(self) -> None:
        scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.lab = self.enterContext(Lab(3))
        targets = [f"{self.lab.address(number)}:7948" for number in (1, 2, 3)]
        for number, target in enumerate(targets, 1):
            self.lab[number].omctl("set", "metrics", target)
        (scratch / "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(SHIPPED / "alerts.yml")],
            "scrape_configs": [{"job_name": "omig", "static_configs": [{"targets": targets}]}]}))
        self.server = f"{self.lab.address(1)}:9090"
        self.lab.start(1, "prometheus", f"--config.file={scratch}/prometheus.yml",
                       f"--storage.tsdb.path={scratch}/data", f"--web.listen-address={self.server}",
                       stderr=subprocess.DEVNULL)

    def query(self, expression: str) -> list[Json]:
        command = ("promtool", "query", "instant", "-o", "json", f"http://{self.server}", expression)
        done = support.run(*self.lab.on(1, *command))
        return json.loads(done.stdout) if done.returncode == 0 else []

    def test_a_lab_feeds_the_dashboard_and_the_alerts(self) -> None:
        wait_for("two scrapes of each node", lambda: len(self.query("count_over_time(omig_load[1m]) >= 2")) == 3)
        program = self.lab.echo(1)
        self.lab[1].omctl("migrate", program.pid, "node2")
        wait_for("the move", lambda: self.query("sum(omig_moves_total) == 1 and sum(omig_guests) == 1"))
        for panel in json.loads((SHIPPED / "grafana-dashboard.json").read_text())["panels"]:
            for target in panel["targets"]:
                expression = re.sub(r"\$\w+", lambda variable: VARIABLES[variable[0]], target["expr"])
                series = self.query(expression)
                self.assertTrue(series, expression)
                self.assertLessEqual(set(re.findall(r"{{(\w+)}}", target["legendFormat"])), set(series[0]["metric"]))

        self.lab.stop_homed(3)
        wait_for("the alerts", lambda: self.query('ALERTS{alertname="OmigNodeLost",peer="node3"}') and
                 self.query('ALERTS{alertname="OmigDaemonDown"}'))
        text = self.lab[1].omctl("metrics").stdout
        done = support.run("promtool", "check", "metrics", input=text)
        self.assertEqual((done.returncode, done.stdout + done.stderr), (0, ""))
        for name in set(re.findall(r"omig_\w+", (SHIPPED / "alerts.yml").read_text())):
            self.assertRegex(text, rf"\n{name}[ {{]")


if __name__ == "__main__":
    support.main()
