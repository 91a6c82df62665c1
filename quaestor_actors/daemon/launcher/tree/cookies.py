"""Loads this host's cookies, and gives them to all that use them, also as the certificates of its etcd."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.records.cookie_file import (
    ACCEPTED_COOKIES_FILE_NAME,
    COOKIE_FILE_NAME,
    is_cookie_incomplete,
)
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.access.keyring import CookiePhase, Keyring
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.etcd.agent import find_certificate_directory, find_etcd_agent
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.tree.etcd_access import EtcdAccess
from quaestor_actors.daemon.launcher.tree.runtime_files import RuntimeFiles
from quaestor_actors.errors import OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.host_endpoint import HostEndpoint
from quaestor_actors.util.paths import require_answer


class Cookies:
    def __init__(self, runtime: Path, files: RuntimeFiles, etcd_access: EtcdAccess) -> None:
        self._runtime, self._files, self._etcd_access = runtime, files, etcd_access
        self._endpoint = HostEndpoint()
        self.keyring = Keyring(cookies=())
        self.file: KeyringFile | None = None
        """The place of the keyring, or None if the cookie comes from the environment."""

    @property
    def accepted(self) -> tuple[bytes, ...]:
        """They begin with `current`."""
        return self.keyring.cookies

    @property
    def current(self) -> bytes:
        return self.accepted[0]

    @property
    def is_changing(self) -> bool:
        return self.keyring.phase is not CookiePhase.FINISHED

    def load(self, endpoint: HostEndpoint, links: Mapping[str, str], warn: Callable[[str], None]) -> None:
        """Load or create the cookies for an endpoint, and write them into the runtime directory.

        `links` are those in the path of the configuration.

        Raises:
            OperationError: the cookie cannot be used.
        """
        if COOKIE_VARIABLE in os.environ:
            # This removes the variable. Its cookie also stays for later endpoints.
            self.keyring = Keyring(cookies=(endpoint.obtain_cookie(self._runtime),))
        elif self.file is not None or not self.accepted:
            path = Path(endpoint.cookie_file or self._runtime / COOKIE_FILE_NAME)
            file = KeyringFile(
                path, links if endpoint.cookie_file else (), cluster=self._runtime.name, host=endpoint.name
            )
            self.keyring, self.file = file.load(partial(endpoint.obtain_cookie, self._runtime), warn), file
        self._endpoint = endpoint
        self._publish()

    def _publish(self) -> None:
        write = self._files.keep
        if self._endpoint.name:
            write(COOKIE_COPY_FILE_NAME, self.current)
            if (self._runtime / COOKIE_FILE_NAME).exists():
                # A host that is alone again must not return to a cookie that was retired meanwhile.
                write(COOKIE_FILE_NAME, self.current)
        elif self.file is not None:
            write(COOKIE_FILE_NAME, self.current, is_damaged=is_cookie_incomplete)
        write(ACCEPTED_COOKIES_FILE_NAME, b"".join(self.accepted) if self.is_changing else b"")
        self._etcd_access.set_cookies(self.accepted)

    def replace_keyring(self, keyring: Keyring) -> None:
        self.keyring = keyring
        settings.update_access(cookies=keyring.cookies)
        self._publish()

    def write_certificates(self, spec: ClusterSpec) -> str:
        """Write those of the cluster's own etcd, if it has one, before an actor needs them. Return any error."""
        agent = find_etcd_agent(spec)
        if agent is None or (directory := find_certificate_directory(agent)) is None:
            return ""
        from quaestor_actors.adapters.keeper import certificates  # noqa: PLC0415 - each actor would carry it

        cookie_file = self._runtime / COOKIE_COPY_FILE_NAME if spec.has_other_hosts else None
        try:
            require_answer(Path(directory))
            certificates.write_certificates(Path(directory), host_name=agent.host_name, cookie_file=cookie_file)
        except (OSError, OperationError) as error:
            return f"cannot write the certificates for etcd, so this host cannot use it: {error}"
        return ""
