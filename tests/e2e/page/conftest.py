"""One browser for all tests of a file."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from e2e.page.browser import chromium
from playwright.sync_api import Browser


# Playwright keeps an event loop running on the main thread, so it must end before the tests of another file begin.
@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Yield Chromium in the mode that a screen reader switches on."""
    with chromium("--force-renderer-accessibility") as found:
        yield found
