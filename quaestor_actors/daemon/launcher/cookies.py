"""Loads this host's cookies, and gives them to all that use them."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.records.cookie_file import ACCEPTED_COOKIES_FILE_NAME, is_cookie_incomplete
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.access.keyring import CookiePhase, Keyring
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.daemon.launcher.etcd_access import EtcdAccessServer
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.transport import settings
from quaestor_actors.transport.host_endpoint import COOKIE_FILE_NAME, HostEndpoint


class LauncherCookies:
    """This host's keyring."""

    def __init__(self, directory: Path, files: RuntimeFiles, etcd_access: EtcdAccessServer) -> None:
        """Start without a cookie. `directory` is the cluster's runtime directory."""
        self._directory = directory
        self._runtime_files = files
        self._etcd_access = etcd_access
        self._endpoint = HostEndpoint()
        self.keyring = Keyring(cookies=())
        self.file: KeyringFile | None = None
        """The place of the keyring, or None if the cookie comes from the environment."""

    @property
    def accepted(self) -> tuple[bytes, ...]:
        """The cookies that this host accepts, beginning with `current`."""
        return self.keyring.cookies

    @property
    def current(self) -> bytes:
        """The cookie that this host uses."""
        return self.accepted[0]

    @property
    def is_changing(self) -> bool:
        """Whether a change of the cookie is unfinished on this host."""
        return self.keyring.phase is not CookiePhase.FINISHED

    def load(self, endpoint: HostEndpoint, links: Mapping[str, str], warn: Callable[[str], None]) -> None:
        """Load or create the cookies for an endpoint, and write them into the runtime directory.

        `links` are those in the path of the configuration.

        Raises:
            OperationError: the cookie cannot be used.
        """
        if COOKIE_VARIABLE in os.environ:
            # This removes the variable. Its cookie also stays for later endpoints.
            self.keyring = Keyring(cookies=(endpoint.obtain_cookie(self._directory),))
        elif self.file is not None or not self.accepted:
            path = Path(endpoint.cookie_file or self._directory / COOKIE_FILE_NAME)
            file = KeyringFile(
                path, links if endpoint.cookie_file else (), cluster=self._directory.name, host=endpoint.name
            )
            self.keyring, self.file = file.load(partial(endpoint.obtain_cookie, self._directory), warn), file
        self._endpoint = endpoint
        self._publish()

    def _publish(self) -> None:
        write = self._runtime_files.write_and_maintain
        if self._endpoint.name:
            write(COOKIE_COPY_FILE_NAME, self.current)
            if (self._directory / COOKIE_FILE_NAME).exists():
                # A host that is alone again must not return to a cookie that was retired meanwhile.
                write(COOKIE_FILE_NAME, self.current)
        elif self.file is not None:
            write(COOKIE_FILE_NAME, self.current, is_damaged=is_cookie_incomplete)
        write(ACCEPTED_COOKIES_FILE_NAME, b"".join(self.accepted) if self.is_changing else b"")
        self._etcd_access.set_cookies(self.accepted)

    def replace_keyring(self, keyring: Keyring) -> None:
        """Give the cookies of another phase to all that use them."""
        self.keyring = keyring
        settings.update_access(cookies=keyring.cookies)
        self._publish()
