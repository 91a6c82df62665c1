"""Reads the output of a benchmark, as `record.py` has stored it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

_TARGET: Final = re.compile(r"(?m)^(?:PASS|FAIL) +(-?[\d.]+) [^<>\n]*[<>]=? [\d.]+ +(.+)$")
_MISSED: Final = re.compile(r"(?m)^FAIL +(\S+) (\S*?) *(?:\+-\S+)? +([<>]=?) (\S+) \2 +(.+)$")
_BOUNDS: Final = {"<": "below", "<=": "at most", ">=": "at least"}
_INTERVAL: Final = re.compile(r" \+-\S+")


class ResultError(Exception):
    """The results lack something that the page shows."""


class Missed(NamedTuple):
    """A target that a run has missed. The figures have their units."""

    title: str
    measured: str
    limit: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The output of one benchmark, and the conditions of its run."""

    name: str
    command: str
    version: str
    machine: str
    date: str
    output: str

    @property
    def script(self) -> str:
        return Path(self.command.split()[1]).name

    def read_row(self, title: str, *, below: str = "") -> list[str]:
        """Return the cells of the first row with this title, without confidence intervals.

        With `below`, the search begins at the first line that starts with that text.
        """
        row = self.search(rf"^{re.escape(below)}(?s:.*?)^ *{re.escape(title)}  +(.+)$")
        return re.split(r"  +", _INTERVAL.sub("  ", row).strip())

    def search(self, pattern: str) -> str:
        """Return the first group of a regular expression's first match."""
        found = re.search(pattern, self.output, re.MULTILINE)
        if found is None:
            raise ResultError(f"results/{self.name}.txt has nothing that matches {pattern}")
        return found[1]

    def list_measured(self, title: str) -> list[float]:
        """Return the figures of the targets, met or missed, whose titles contain this text."""
        if found := [float(figure) for figure, each in _TARGET.findall(self.output) if title in each]:
            return found
        raise ResultError(f"results/{self.name}.txt has no target {title}")

    def list_missed(self) -> list[Missed]:
        found = _MISSED.findall(self.output)
        if len(found) != self.output.count("\nFAIL"):
            raise ResultError(f"results/{self.name}.txt has a missed target in a form that cannot be read")
        return [
            Missed(title, f"{measured} {unit}".strip(), f"{_BOUNDS[sign]} {limit} {unit}".strip())
            for measured, unit, sign, limit, title in found
        ]


type Results = Mapping[str, Result]


def read_result(file: Path) -> Result:
    """Read a file of results/."""
    header, _, output = file.read_text(encoding="utf-8").partition("\n\n")
    return Result(name=file.stem, output=output, **dict(line.split(": ", 1) for line in header.splitlines()))
