"""Writes the manual's page of figures, its plots, and the README's headline figures, from the files in results/.

python benchmarks/publish.py
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

from publishing.plots import draw_bars
from publishing.pool_sections import write_headlines
from publishing.results import ResultError, read_result
from publishing.sections import collect_plots, write_page
from record import COMMANDS, RESULTS

_CHECKOUT: Final = Path(__file__).resolve().parents[1]
_REFERENCE: Final = _CHECKOUT / "docs" / "reference"
_README: Final = _CHECKOUT / "README.md"
_HEADLINES: Final = re.compile(r"(?ms)^\| \| quaestor \|.*?\n\n.*?(?=\n\n)")
"""The table, and the paragraph below it."""


def build_files() -> dict[Path, str]:
    """Return the text that each file must have."""
    results = {name: read_result(RESULTS / f"{name}.txt") for name in COMMANDS}
    return {
        _REFERENCE / "figures.md": write_page(results),
        _README: _HEADLINES.sub(lambda _: write_headlines(results), _README.read_text(encoding="utf-8")),
        **{_REFERENCE / "plots" / name: draw_bars(panels) for name, panels in collect_plots(results).items()},
    }


def main() -> int:
    """Write all files, or none."""
    try:
        files = build_files()
    except (ResultError, OSError) as error:
        print(f"publish.py: {error}", file=sys.stderr)
        return 2
    for file, text in files.items():
        file.write_text(text, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
