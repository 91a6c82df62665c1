"""The environment variables for etcd's login, the cookie and fencing tokens."""

from __future__ import annotations

STORE_USER_VARIABLE = "QUAESTOR_ETCD_USER"
"""Applies if the configuration names no user."""

STORE_PASSWORD_VARIABLE = "QUAESTOR_ETCD_PASSWORD"  # noqa: S105 - the name of a variable
"""Applies if the `StoreSpec` names no file. Members do not get it."""

FENCING_TOKEN_VARIABLE = "QUAESTOR_FENCING_TOKEN"  # noqa: S105 - the name of a variable
"""Of two processes of the same floating member, the one with the smaller token is out of date."""

COOKIE_VARIABLE = "QUAESTOR_COOKIE"
"""The cookie in hexadecimal digits, in place of the cookie file. Members do not get it."""
