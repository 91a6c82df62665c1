"""A cluster of several hosts: the hosts, this machine among them, and the shared cookie."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from support.certificates import Authority
from testbed.command_line import quaestor
from unit.config.config_hosts import THREE, TWO_HERE, agent, be, complaints, load

from quaestor_actors.cli import launcher
from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.spec import ClusterSpec, HostSpec
from quaestor_actors.core.tree.actor_settings import collect_registry_tls
from quaestor_actors.core.xds.bootstrap import list_service_ca_files
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.console import Console

AS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to another user")


@pytest.fixture(autouse=True)
def on_a1(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this machine be 10.0.0.1."""
    be(monkeypatch, "10.0.0.1")


# The hosts, and this machine among them


def test__no_hosts__is_one_machine(tmp_path: Path) -> None:
    spec = load(tmp_path, agent("A", "serviceNames: [A]"), config="logLevel: info", environ={}).spec
    assert (spec.hosts, spec.host, spec.allowed_networks, spec.cookie_file) == ((), "", (), None)
    (only,) = spec.agents
    assert (only.hosts, only.floating, only.numbers, only.host_name) == ((), None, None, "localhost")
    assert only.members == {"A/1": 1}


def test__hosts__are_all_known__and_this_one_by_its_address(tmp_path: Path) -> None:
    config = f"hosts: {THREE}, allowedNetworks: [192.168.0.0/16, 10.1.2.3, 192.168.0.0/16]"
    loaded = load(tmp_path, config=config)
    assert loaded.spec.hosts == (
        HostSpec(name="a1", address="10.0.0.1", admin_port=7071),
        HostSpec(name="a2", address="10.0.0.2"),
        HostSpec(name="a3", address="10.0.0.3", admin_port=7000),
    )
    assert loaded.spec.host == "a1"
    assert loaded.spec.allowed_networks == ("192.168.0.0/16", "10.1.2.3/32")
    assert loaded.warnings == ()


def test__several_hosts_on_one_machine__need_a_choice(tmp_path: Path) -> None:
    assert load(tmp_path, config=TWO_HERE, host="a2").spec.host == "A2"
    assert complaints(tmp_path, config=TWO_HERE) == [
        "clusterConfig.hosts: a1 and A2 are all this machine; choose one with --host"
    ]


@pytest.mark.parametrize(
    ("config", "host", "expected"),
    [
        (
            "hosts: {}",
            None,
            "hosts: expected at least one host, found none; write {NAME: {address: ADDRESS}}, or remove this",
        ),
        ("hosts: [a1]", None, "hosts: expected a mapping, found a list"),
        ("hosts: {a1: 10.0.0.1}", None, "hosts.a1: expected a mapping, found text '10.0.0.1'"),
        (
            "hosts: {a1: {}}",
            None,
            "hosts.a1.address: missing; write the IPv4 address by which the other hosts reach this one",
        ),
        ("hosts: {a1: {adress: 10.0.0.1}}", None, "hosts.a1.adress: unknown key (did you mean address?)"),
        (
            "hosts: {a1: {address: a1.local}}",
            None,
            "hosts.a1.address: expected an IPv4 address such as 10.0.0.7, found text 'a1.local'",
        ),
        (
            "hosts: {a1: {address: '::1'}}",
            None,
            "hosts.a1.address: expected an IPv4 address such as 10.0.0.7, found text '::1'",
        ),
        (
            "hosts: {a1: {address: 0.0.0.0}}",
            None,
            ("hosts.a1.address: 0.0.0.0 is not the address of a host; write the address by which other hosts reach it"),
        ),
        (
            "hosts: {a1: {address: 10.0.0.1, adminPort: 0}}",
            None,
            "hosts.a1.adminPort: expected a port from 1 to 65535, found 0",
        ),
        (
            "hosts: {1a: {address: 10.0.0.1}}",
            None,
            (
                "hosts.1a: expected the name of a host, a letter and then letters, digits, `.`, `-` or `_`, "
                "60 at most, found text '1a'"
            ),
        ),
        (
            "hosts: {a1: {address: 10.0.0.1}, A1: {address: 10.0.0.2}}",
            None,
            "hosts.A1: duplicate key; it is already in line 2",
        ),
        (
            "hosts: {a1: {address: 10.0.0.1}, a2: {address: 10.0.0.1}}",
            "a1",
            "hosts.a2.address: 10.0.0.1:7071 is already the address of a1; write another one",
        ),
        (
            "hosts: {a1: {address: 10.0.0.1}, a2: {address: 127.0.0.1}}",
            None,
            "hosts.a2.address: the other hosts cannot reach 127.0.0.1; write an address that they can reach",
        ),
        (f"hosts: {THREE}", "a9", "hosts: a9 is not in hosts; name the host that is this machine, or leave it out"),
        (f"hosts: {THREE}", "a2", "hosts: a2, which is 10.0.0.2, is no address of this machine; it has 10.0.0.1"),
        (
            "hosts: {a2: {address: 10.0.0.2}, a3: {address: 10.0.0.3}}",
            None,
            "hosts: none of these hosts is this machine; it has 10.0.0.1",
        ),
        (
            f"hosts: {THREE}, allowedNetworks: [everybody]",
            None,
            "allowedNetworks[0]: expected a network such as 10.0.0.0/24, found text 'everybody'",
        ),
        (
            f"hosts: {THREE}, allowedNetworks: [10.0.0.0/24, 10.0.0.7/24]",
            None,
            "allowedNetworks[1]: 10.0.0.7/24 is an address within a network; did you mean 10.0.0.0/24?",
        ),
    ],
)
def test__hosts__with_a_fault__have_a_place_and_a_remedy(
    tmp_path: Path, config: str, host: str | None, expected: str
) -> None:
    assert complaints(tmp_path, config=config, host=host) == [f"clusterConfig.{expected}"]


def test__chosen_host__without_hosts__is_a_fault(tmp_path: Path) -> None:
    assert complaints(tmp_path, config="logLevel: info", host="a1") == [
        "clusterConfig: has no hosts, so --host a1 means nothing; add hosts, or leave out --host"
    ]


def test__one_host__and_keys_for_other_hosts__are_warnings(tmp_path: Path) -> None:
    (warning,) = load(tmp_path, config="hosts: {a1: {address: 10.0.0.1}}", environ={}).warnings
    assert "has no effect with one host alone" in warning
    loaded = load(tmp_path, config="allowedNetworks: [10.0.0.0/8], cookieFile: nowhere", environ={"PATH": ""})
    assert [line.split(": ", 1)[1] for line in loaded.warnings] == [
        "clusterConfig.allowedNetworks: has no effect without hosts",
        "clusterConfig.cookieFile: has no effect without hosts",
    ]
    assert (loaded.spec.allowed_networks, loaded.spec.cookie_file) == ((), None)


@pytest.mark.parametrize("host", ["a1", "A2"])
def test__check__has_the_option_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str) -> None:
    monkeypatch.setenv(COOKIE_VARIABLE, "0" * 64)
    load(tmp_path, agent("A", "hosts: [a1]"), config=TWO_HERE, host=host)
    answer = quaestor("check", "-c", str(tmp_path), "--host", host)
    assert (answer.code, answer.out) == (0, f"{tmp_path / CLUSTER_FILE}: ok\n")
    answer = quaestor("check", "-c", str(tmp_path))
    assert answer.code == 2
    assert "choose one with --host" in answer.err


def test__cluster__has_the_option_host_and_remembers_the_cookie(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    specs = []

    def run(spec: ClusterSpec, *, console: Console, source: ConfigurationSource, load_runner: object) -> int:
        del console, load_runner
        specs.append(spec)
        # The real function removes the cookie, too.
        del os.environ[COOKIE_VARIABLE]
        specs.append(source.begin_reading(None).wait_for_result())
        return 0

    monkeypatch.setattr(launcher, "run_launcher", run)
    monkeypatch.setenv(COOKIE_VARIABLE, "0" * 64)
    load(tmp_path, config=TWO_HERE, host="a1")
    assert quaestor("cluster", "-c", str(tmp_path), "--host", "a2").code == 0
    assert [spec.host for spec in specs] == ["A2", "A2"]


# The cookie


def test__missing_cookie__is_a_fault_with_the_command_for_one(tmp_path: Path) -> None:
    (fault,) = complaints(tmp_path, environ={"PATH": ""})
    assert fault == (
        "clusterConfig.hosts: needs cookieFile, which all hosts share; make one on one host with: "
        "(umask 077; head -c 32 /dev/urandom > cookie), and copy it to the others, or set QUAESTOR_COOKIE "
        "in the environment"
    )


def test__cookie_file__private_and_long_enough__is_in_the_specification(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_bytes(bytes(32))
    file.chmod(0o600)
    config = f"hosts: {THREE}, cookieFile: secret"
    assert load(tmp_path, config=config, environ={"PATH": ""}).spec.cookie_file == str(file)
    file.unlink()
    # With a cookie in the environment, the file is not checked.
    assert load(tmp_path, config=config).spec.cookie_file == str(file)


@pytest.mark.parametrize(
    ("size", "mode", "expected"),
    [
        (32, 0o640, "users other than its owner can access secret; run: chmod 600 "),
        (32, 0o200, "its owner cannot read secret; run: chmod 600 "),
        (33, 0o600, "secret has 33 bytes instead of 32; make one on one host with: "),
        (None, 0, "there is no file secret; make one on one host with: "),
    ],
)
def test__cookie_file__that_cannot_be_used__is_a_fault(
    tmp_path: Path, size: int | None, mode: int, expected: str
) -> None:
    if size is not None:
        (tmp_path / "secret").write_bytes(bytes(size))
        (tmp_path / "secret").chmod(mode)
    (fault,) = complaints(tmp_path, config=f"hosts: {THREE}, cookieFile: secret", environ={"PATH": ""})
    assert fault.startswith(f"clusterConfig.cookieFile: {expected}")


def test__cookie_file__that_is_a_link_or_a_folder__is_a_fault(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("secret")
    for name, what in (("link", "a link"), (".", "not a regular file")):
        (fault,) = complaints(tmp_path, config=f"hosts: {THREE}, cookieFile: {name}", environ={"PATH": ""})
        assert fault.endswith(f"is {what}; name the file itself")


@AS_ROOT
def test__cookie_file__of_another_user__is_a_fault(tmp_path: Path) -> None:
    (tmp_path / "secret").write_bytes(bytes(32))
    (tmp_path / "secret").chmod(0o600)
    os.chown(tmp_path / "secret", 65534, 65534)
    (fault,) = complaints(tmp_path, config=f"hosts: {THREE}, cookieFile: secret", environ={"PATH": ""})
    assert "belongs to another user; if the cluster is theirs, work as that user; " in fault
    assert "; if not, run as root: chown 0 " in fault


# The digest


def digest(folder: Path, host: str, text: str, balancer: str = "") -> str:
    folder.mkdir(exist_ok=True)
    (folder / CLUSTER_FILE).write_text(text)
    (folder / LOAD_BALANCER_FILE).write_text(balancer or "loadBalancerConfig: {port: 5150}")
    return load_cluster(folder, environ={COOKIE_VARIABLE: "ab" * 32}, host=host).spec.digest


def test__digest__depends_on_the_values_alone__and_is_the_same_on_every_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    be(monkeypatch, "10.0.0.1", "10.0.0.2")
    cluster = "clusterConfig: {name: shop, hosts: {a1: {address: 10.0.0.1}, a2: {address: 10.0.0.2}}}"
    pinned = "- {agentType: A, executablePath: /bin/sh, hosts: [a1]}"
    text = f"{cluster}\nagents:\n{pinned}\n- agentType: LoadBalancer\n"
    one = digest(tmp_path / "1", "a1", text)
    assert one == digest(tmp_path / "2", "a2", text)
    reordered = "- {hosts: [a1], executablePath: /bin/sh,   agentType: A}  # a remark"
    assert one == digest(tmp_path / "1", "a1", text.replace(pinned, reordered))
    others = {
        digest(tmp_path / "1", "a1", text.replace("[a1]", "[a2]")),
        digest(tmp_path / "1", "a1", text + "  excludeFromServiceRegistry: true\n"),
        digest(tmp_path / "1", "a1", text, "loadBalancerConfig: {port: 5151}"),
    }
    assert len({one, *others}) == 4


def test__certificates_for_services__come_also_from_other_hosts_and_not_from_etcd(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    agents = (
        agent(name, f"hosts: [a2], serviceNames: [{name}], useTLS: true, caCertificateFile: {file}")
        for name, file in (("Known", authority.root_file), ("Missing", "nowhere.pem"))
    )
    spec = load(tmp_path, "".join(agents), config=f"hosts: {THREE}, etcd: {{dataDirectory: data}}").spec
    found = {name: tls.ca_certificate_file for name, tls in collect_registry_tls(spec).items()}
    assert (found, list_service_ca_files(spec)) == ({"Known": authority.root_file}, [])
