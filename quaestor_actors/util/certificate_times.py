"""Reads the validity period of a certificate in a file."""

from __future__ import annotations

from datetime import datetime

from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.pem import parse_certificate_with_key
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret

_last_read: dict[str, tuple[datetime, datetime]] = {}
"""By file. It counts while the file system does not answer, because that certificate then stays in use."""


def read_validity_period(chain: str, key: str) -> tuple[datetime, datetime] | None:
    """Return the start and end of a certificate's validity, or None if the certificate is unusable.

    The code that uses the certificate reports that error. The key tells the certificate among others in the file.
    """
    try:
        own = parse_certificate_with_key(
            load_secret(chain, ALLOW_ALL_FLAWS_RULES), load_secret(key, ALLOW_ALL_FLAWS_RULES)
        ).certificate
        _last_read[chain] = own.not_valid_before_utc, own.not_valid_after_utc
    except UnresponsiveError:
        return _last_read.get(chain)
    except OSError, ValueError:
        return None
    return _last_read[chain]
