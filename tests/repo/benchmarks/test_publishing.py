"""The manual's figures follow from the recorded results."""

from __future__ import annotations

from dataclasses import replace

import publish
import pytest
from publishing.results import Result, ResultError, read_result
from publishing.sections import write_page
from record import COMMANDS, RESULTS


def read_results() -> dict[str, Result]:
    return {file.stem: read_result(file) for file in RESULTS.iterdir()}


def test__page_plots_and_readme__follow_from_the_results() -> None:
    outdated = [file.name for file, text in publish.build_files().items() if file.read_text(encoding="utf-8") != text]
    assert outdated == [], "run `python benchmarks/publish.py`"


def test__each_result__has_todays_command_and_stands_on_the_page() -> None:
    results = read_results()
    assert {name: result.command for name, result in results.items()} == {
        name: f"python benchmarks/{command}" for name, command in COMMANDS.items()
    }
    page = " ".join(write_page(results).split())
    assert [name for name, result in results.items() if f"`{result.command}`" not in page] == []


def test__measured__includes_the_figures_that_miss_their_target() -> None:
    output = "FAIL      6.69   <= 1    quaestor doctor\nPASS      0.34   <= 1    quaestor events\nPASS  1 <= 2  other\n"
    assert replace(read_results()["large_hosts"], output=output).list_measured("quaestor") == [6.69, 0.34]


def test__results__of_different_versions__stop_the_page() -> None:
    results = read_results()
    results["hosts"] = replace(results["hosts"], version="0.0.1")
    with pytest.raises(ResultError, match="different versions"):
        write_page(results)


def test__row__is_read_below_its_heading_and_without_intervals() -> None:
    output = "one\nours   1.0 +-0.5   2\ntwo\nours, asking   9   9\nours   192.4 +-127.8 1,609 +-277   0 of 3\n"
    result = replace(read_results()["balance"], output=output)
    assert result.read_row("ours") == ["1.0", "2"]
    assert result.read_row("ours", below="two") == ["192.4", "1,609", "0 of 3"]
    with pytest.raises(ResultError):
        result.read_row("theirs")
