"""From when to when a certificate in a file is valid."""

from __future__ import annotations

from datetime import datetime

from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.pem import identity_of
from quaestor_actors.util.secret_file import UNCHECKED, load_secret

_last: dict[str, tuple[datetime, datetime]] = {}
"""Of each file when it last answered. That certificate stays in use."""


def validity_of(chain: str, key: str) -> tuple[datetime, datetime] | None:
    """Return the begin and the end of a certificate; None: it cannot be used, and whoever uses it reports that.

    Args:
        chain: the path of the certificate's file.
        key: the path of its private key, which tells the certificate among others in the file.
    """
    try:
        own = identity_of(load_secret(chain, UNCHECKED), load_secret(key, UNCHECKED)).certificate
        _last[chain] = own.not_valid_before_utc, own.not_valid_after_utc
    except UnresponsiveError:
        return _last.get(chain)
    except (OSError, ValueError):
        return None
    return _last[chain]
