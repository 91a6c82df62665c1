"""Defines the names of the environment variables for etcd's login, the cookie and fencing tokens."""

from __future__ import annotations

STORE_USER_VARIABLE = "QUAESTOR_ETCD_USER"
"""The name of the environment variable from which the cluster reads the user name for etcd.

It is used only if the configuration names no user.
"""

STORE_PASSWORD_VARIABLE = "QUAESTOR_ETCD_PASSWORD"  # noqa: S105 - the name of a variable
"""The name of the cluster's environment variable with the etcd password.

It applies if the `StoreSpec` names no file. Members do not get it.
"""

FENCING_TOKEN_VARIABLE = "QUAESTOR_FENCING_TOKEN"  # noqa: S105 - the name of a variable
"""The name of the environment variable with the fencing token of a floating member.

Of two processes of the same member, the one with the smaller token is out of date.
"""

COOKIE_VARIABLE = "QUAESTOR_COOKIE"
"""The name of the cluster's environment variable with the cookie in hexadecimal digits.

It replaces the cookie file. Members do not get it.
"""
