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


def test__missed_targets__are_read_in_each_form__or_stop_the_page() -> None:
    output = """targets
FAIL         1.041 x +-0.055   <= 1.04 x  queue, mean by HAProxy's
PASS         0.500 x  <= 1 x  met
FAIL      3.43   <= 1    3x1000: quaestor doctor, median s
FAIL         45.792   <= 45   memory, MB
FAIL       0.5 %  < 0.3 %           idle
FAIL        80.000 %  >= 90 %  busy
"""
    result = replace(read_results()["balance"], output=output)
    assert result.list_missed() == [
        ("queue, mean by HAProxy's", "1.041 x", "at most 1.04 x"),
        ("3x1000: quaestor doctor, median s", "3.43", "at most 1"),
        ("memory, MB", "45.792", "at most 45"),
        ("idle", "0.5 %", "below 0.3 %"),
        ("busy", "80.000 %", "at least 90 %"),
    ]
    with pytest.raises(ResultError, match="cannot be read"):
        replace(result, output=f"{output}FAIL somehow\n").list_missed()


def test__result_of_another_version__is_named_so_on_the_page() -> None:
    results = read_results()
    results["hosts"] = replace(results["hosts"], version="0.0.1")
    assert f"`{results['hosts'].command}` (0.0.1)" in write_page(results)


def test__row__is_read_below_its_heading_and_without_intervals() -> None:
    output = "one\nours   1.0 +-0.5   2\ntwo\nours, asking   9   9\nours   192.4 +-127.8 1,609 +-277   0 of 3\n"
    result = replace(read_results()["balance"], output=output)
    assert result.read_row("ours") == ["1.0", "2"]
    assert result.read_row("ours", below="two") == ["192.4", "1,609", "0 of 3"]
    with pytest.raises(ResultError):
        result.read_row("theirs")
