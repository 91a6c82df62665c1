"""What a planted fault is."""

from __future__ import annotations

import ast
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


class StalePatchError(Exception):
    """A fault no longer fits the code or the tests; the message says why."""


@dataclass(frozen=True, kw_only=True)
class Fault:
    """One change of one place, such as a tired engineer would make."""

    name: str
    file: str
    """Below the package."""
    old: str
    """Is there exactly once."""
    new: str
    tests: tuple[str, ...]
    """Files or folders of tests that must notice."""

    def patch(self) -> str:
        """Return the text of the file with the fault.

        Raises:
            StalePatchError: the fault cannot be planted, or its tests are gone.
        """
        path = ROOT / "quaestor_actors" / self.file
        for needed in (path, *(ROOT / test for test in self.tests)):
            if not needed.exists():
                raise StalePatchError(f"{needed.relative_to(ROOT)} does not exist")
        before = path.read_text()
        if (count := before.count(self.old)) != 1:
            raise StalePatchError(f"{self.old!r} is {count} times in {self.file}")
        after = before.replace(self.old, self.new)
        try:
            program = ast.dump(ast.parse(after))
        except SyntaxError as error:
            raise StalePatchError(f"it breaks the syntax of {self.file}:{error.lineno}: {error.msg}") from error
        if program == ast.dump(ast.parse(before)):
            raise StalePatchError(f"it changes no code in {self.file}")
        return after
