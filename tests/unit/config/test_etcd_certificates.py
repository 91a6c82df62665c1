"""The check finds certificates with which etcd would not start."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.certificates import Authority
from support.pem_forms import FORMS

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.errors import ConfigError

TEXT = """
clusterConfig: {{name: c}}
agents:
  - agentType: KeyValueStore
    executablePath: /bin/true
    useTLS: true
    workingDirectory: .
    environmentVariables: {{ETCD_TRUSTED_CA_FILE: root.pem}}
    commandLineArguments: {arguments}
"""

OF_ETCD = {"Windows", "blanks at the ends", "empty lines", "no last line end", "one line for each block"}
OF_ETCD |= {"as it should be", "text around", "text in Latin-1"}
"""The forms with which etcd 3.5 starts. With all others it ends at once."""


def complaints(folder: Path, arguments: str) -> list[str]:
    (folder / CLUSTER_FILE).write_text(TEXT.format(arguments=arguments))
    try:
        load_cluster(folder, environ={})
    except ConfigError as error:
        return [fault.message for fault in error.faults]
    return []


@pytest.mark.parametrize("form", FORMS)
def test__form_that_etcd_cannot_read__is_a_fault(tmp_path: Path, form: str) -> None:
    authority = Authority(tmp_path)
    certificate = Path(authority.issue("localhost", file_name="one")[0])
    certificate.write_bytes(FORMS[form](certificate.read_bytes() + authority.root_pem))
    found = complaints(tmp_path, "--cert-file=one.pem --key-file one.key")
    assert [message.partition(" cannot")[0] for message in found] == (
        [] if form in OF_ETCD else ["one.pem of --cert-file"]
    )


def test__files_with_the_wrong_contents__are_faults(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    authority.issue("localhost", file_name="one")
    authority.issue("localhost", file_name="two")
    no_certificate = "holds no certificate in PEM form"
    for arguments, expected in (
        (
            "--cert-file=one.pem --key-file=two.key",
            ["two.key of --key-file does not belong to the certificate beside it"],
        ),
        ("--peer-cert-file=one.key --peer-key-file=one.key", [f"one.key of --peer-cert-file {no_certificate}"]),
        ("--trusted-ca-file=one.key", [f"one.key of --trusted-ca-file {no_certificate}"]),
        # Another user may run etcd, and have access to the file.
        ("--cert-file=gone.pem --key-file=one.key", []),
    ):
        assert complaints(tmp_path, arguments) == expected
