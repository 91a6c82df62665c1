"""A real Prometheus that reads clusters with the configuration in `examples/monitoring`, and its tool for rules."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

EXAMPLE = Path(__file__).parents[3] / "examples" / "monitoring"
SCRAPE_S = 1


def program(name: str) -> str:
    """Return the path of `prometheus` or `promtool`; skip the test where it is missing."""
    return shutil.which(name) or pytest.skip(f"{name} is not installed; .ci/run installs it")


class Prometheus:
    """A running server."""

    def __init__(self, port: int) -> None:
        """Remember its port."""
        self._port = port

    def ask(self, path: str, **parameters: object) -> Any:
        """Return the data of an answer of its API."""
        url = f"http://127.0.0.1:{self._port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=PATIENCE_S) as answer:
            return json.load(answer)["data"]

    def alerts(self) -> dict[str, dict[str, Any]]:
        """Return one of the present alerts of each name."""
        return {alert["labels"]["alertname"]: alert for alert in self.ask("alerts")["alerts"]}

    def is_ready(self) -> bool:
        """Return whether it answers, and has read all of its targets."""
        try:
            targets = self.ask("targets")["activeTargets"]
        except urllib.error.HTTPError as error:
            error.close()
            return False
        except OSError:
            return False
        return bool(targets) and all(target["health"] == "up" for target in targets)


@contextmanager
def run_prometheus(folder: Path, targets: Sequence[str]) -> Iterator[Prometheus]:
    """Run the example's configuration with these targets, and with alerts that fire at once."""
    rules = yaml.safe_load((EXAMPLE / "quaestor.rules.yml").read_text())
    for rule in rules["groups"][0]["rules"]:
        rule.pop("for", None)
    (folder / "quaestor.rules.yml").write_text(yaml.safe_dump(rules))
    config = yaml.safe_load((EXAMPLE / "prometheus.yml").read_text())
    config["global"] = {"scrape_interval": f"{SCRAPE_S}s", "evaluation_interval": f"{SCRAPE_S}s"}
    config["scrape_configs"][0]["static_configs"][0]["targets"] = list(targets)
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    port = free_port()
    command = [program("prometheus"), f"--config.file={folder / 'prometheus.yml'}"]
    command += [f"--storage.tsdb.path={folder / 'data'}", f"--web.listen-address=127.0.0.1:{port}"]
    with (folder / "prometheus.log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            server = Prometheus(port)
            wait_until(server.is_ready, what=f"Prometheus, see {log.name}")
            yield server
        finally:
            process.kill()


@dataclass(frozen=True, slots=True)
class Phase:
    """Some minutes in which targets show the same pages; counters grow in each by what they have grown before it."""

    pages: Mapping[str, str]
    """By target; empty: it does not answer."""
    minutes: int


def expect_firing(folder: Path, phases: Sequence[Phase], expected: Iterable[str]) -> None:
    """Fail unless exactly these alerts fire at the end of the last phase. Only promtool can wait for hours."""
    values = [dict(_values(phase.pages)) for phase in phases]
    series = sorted(set().union(*values))
    minutes = sum(phase.minutes for phase in phases)
    firing = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected]
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": _course(name, phases, values)} for name in series],
        "promql_expr_test": [
            {
                "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minutes - 1}m",
                "exp_samples": firing,
            }
        ],
    }
    file = folder / "test.yml"
    rules = str(EXAMPLE / "quaestor.rules.yml")
    file.write_text(yaml.safe_dump({"rule_files": [rules], "evaluation_interval": "1m", "tests": [test]}))
    answer = subprocess.run([program("promtool"), "test", "rules", file], capture_output=True, text=True, check=False)
    assert answer.returncode == 0, answer.stdout + answer.stderr


def _values(pages: Mapping[str, str]) -> Iterator[tuple[str, float]]:
    """Yield the value of each series that Prometheus makes of these pages."""
    for target, page in pages.items():
        own = {"job": "quaestor", "instance": target}
        yield _series("up", own), float(bool(page))
        for family in text_string_to_metric_families(page):
            for sample in family.samples:
                # The clock of promtool begins at 0.
                past = time.time() if sample.name.endswith("_timestamp_seconds") else 0.0
                yield _series(sample.name, sample.labels | own), sample.value - past


def _series(name: str, labels: Mapping[str, str]) -> str:
    return f"{name}{{{','.join(f'{label}={json.dumps(value)}' for label, value in sorted(labels.items()))}}}"


def _course(series: str, phases: Sequence[Phase], values: Sequence[Mapping[str, float]]) -> str:
    """Return the values of a series over all phases, in the notation of promtool."""
    parts, before = [], None
    for phase, found in zip(phases, values, strict=True):
        value = found.get(series)
        if value is None:
            parts.append(f"stale _x{phase.minutes - 1}")
        else:
            is_counter = series.partition("{")[0].endswith(("_total", "_count", "_sum", "_bucket"))
            growth = value - before if is_counter and before is not None else 0.0
            parts.append(f"{value!r}+{max(growth, 0.0)!r}x{phase.minutes - 1}")
        before = value
    return " ".join(parts)
