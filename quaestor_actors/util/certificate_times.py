"""Reads the validity period of a certificate in a file."""

from __future__ import annotations

from datetime import datetime

from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.pem import parse_certificate_with_key
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret

_last_validity_by_file: dict[str, tuple[datetime, datetime]] = {}
"""The last validity period that was read from each certificate file.

It is returned while the file's file system does not answer, because the certificate that was last read then stays in
use.
"""


def read_validity_period(chain: str, key: str) -> tuple[datetime, datetime] | None:
    """Return the start and end of a certificate's validity, or None if the certificate is unusable.

    The code that uses the certificate reports that error.

    Args:
        chain: the path of the certificate's file.
        key: the path of its private key, which tells the certificate among others in the file.
    """
    try:
        own = parse_certificate_with_key(
            load_secret(chain, ALLOW_ALL_FLAWS_RULES), load_secret(key, ALLOW_ALL_FLAWS_RULES)
        ).certificate
        _last_validity_by_file[chain] = own.not_valid_before_utc, own.not_valid_after_utc
    except UnresponsiveError:
        return _last_validity_by_file.get(chain)
    except (OSError, ValueError):
        return None
    return _last_validity_by_file[chain]
