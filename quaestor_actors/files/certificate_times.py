"""From when to when a certificate in a file is valid."""

from __future__ import annotations

from datetime import datetime

from quaestor_actors.files.pem import identity_of
from quaestor_actors.files.secret_file import UNCHECKED, load_secret


def validity_of(chain: str, key: str) -> tuple[datetime, datetime] | None:
    """Return the begin and the end of a certificate; None: it cannot be used, and whoever uses it reports that.

    Args:
        chain: the path of the certificate's file.
        key: the path of its private key, which tells the certificate among others in the file.
    """
    try:
        own = identity_of(load_secret(chain, UNCHECKED), load_secret(key, UNCHECKED)).certificate
    except (OSError, ValueError):
        return None
    return own.not_valid_before_utc, own.not_valid_after_utc
