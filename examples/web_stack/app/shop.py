"""What all programs of the shop share: the database, and the name of the release."""

import hmac
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

RELEASE = Path(__file__).resolve().parent
SHARED = RELEASE.parents[1] / "shared"


@contextmanager
def open_database() -> Iterator[sqlite3.Connection]:
    """Connect to the database, and commit at the end of the block."""
    with closing(sqlite3.connect(SHARED / "shop.db", timeout=20)) as database, database:
        yield database


def sign(text: str) -> str:
    """Return the signature of a text, made with the secret key."""
    return hmac.new(os.environ["SIGNING_KEY"].encode(), text.encode(), "sha256").hexdigest()[:16]
