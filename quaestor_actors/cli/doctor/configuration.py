"""Checks what a configuration depends on: ports and the firewall, secrets, certificates, etcd, clocks and limits."""

from __future__ import annotations

import os
import resource
import shlex
import stat
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path

import psutil

from quaestor_actors.actors.messages.maintenance import PortProbesReply, PortProbesRequest
from quaestor_actors.adapters.connections.port_probes import CONNECT_TIMEOUT_S, PortProber
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members import limit_rights, membership
from quaestor_actors.adapters.records import alert_file, runtime_directory
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.cli.doctor.etcd import check_etcd_endpoints, check_etcd_risks, check_exposure
from quaestor_actors.core.agent.known_programs import describe_second_process_risk
from quaestor_actors.core.diagnosis.blocked_ports import PortProbe, find_blocked_ports
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.diagnosis.problems import Finding, Severity, check_certificate_expiry, check_descriptor_limit
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.etcd.agent import derive_quota_settings, find_certificate_directory, find_etcd_agent
from quaestor_actors.core.etcd.exposure import find_unprotected_addresses
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.transport.cookie import COOKIE_BYTES
from quaestor_actors.transport.host_endpoint import build_host_endpoint
from quaestor_actors.util import paths, ports
from quaestor_actors.util.certificate_times import read_validity_period
from quaestor_actors.util.secret_file import (
    ENV_FILE_RULES,
    PASSWORD_FILE_RULES,
    PRIVATE_FILE_RULES,
    PRIVATE_KEY_FILE_RULES,
    SecretFileRules,
    describe_read_error,
    read_secret_file,
)

BALANCER_LABEL = "the balancer"
PROBES_TIMEOUT_S = CONNECT_TIMEOUT_S + 2.0


def check_configuration(spec: ClusterSpec, base: Path) -> Iterator[Finding]:
    """Yield a finding for each problem that this configuration has, or would have, on this machine."""
    directory = base / spec.name
    yield from _check_ports(spec, directory)
    if spec.has_other_hosts:
        yield from _check_cookie(spec, directory)
        yield from _check_firewall(spec, directory)
    yield from _check_secret_files(spec)
    yield from _check_certificates(spec)
    yield from _check_receivers(spec, directory)
    yield from _check_limits(spec, directory)
    yield from _check_run_twice(spec)
    yield from _check_etcd(spec, directory)
    members = sum(len(agent.members) for agent in (*spec.agents, *spec.static_agents))
    launcher = runtime_directory.find_launcher_pid(directory)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    where = "this shell"
    if launcher is not None:
        _, most = resource.prlimit(launcher, resource.RLIMIT_NOFILE)
        where = f"launcher pid {launcher}"
    if (
        most != resource.RLIM_INFINITY
        and (found := check_descriptor_limit(most, members=members, where=where)) is not None
    ):
        yield found


def _check_etcd(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    configured = find_unprotected_addresses(spec, os.environ)
    agent = find_etcd_agent(spec)
    # An etcd that the cluster itself runs starts with the cluster.
    if agent is not None and agent.executable and not runtime_directory.is_cluster_running(directory):
        yield from check_exposure(configured)
        return
    for store in spec.stores:
        yield from check_etcd_endpoints(store.endpoints, store.tls if store.use_tls else None)
        yield from check_etcd_risks(store, derive_quota_settings(spec), configured_addresses=configured)


def _check_run_twice(spec: ClusterSpec) -> Iterator[Finding]:
    """Warn of each agent, such as a database, that must not run twice but would when its process is replaced."""
    for agent in spec.agents:
        if (risk := describe_second_process_risk(agent)) is not None:
            what, remedy = risk
            where = f"agent {agent.agent_type}"
            yield Finding(check="configuration", severity=Severity.WARNING, what=what, where=where, remedy=remedy)


def _check_limits(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    """Yield a finding for each memory or CPU limit that is not, or would not be, applied to members."""
    if not any(agent.has_limits for agent in spec.agents):
        return
    launcher, agents = runtime_directory.find_launcher_pid(directory), directory / "agents"
    rights = limit_rights.detect_rights(launcher or os.getpid(), agents)
    hindered = limit_rights.find_unenforceable_limits(spec, rights, is_running=launcher is not None)
    for each in (*hindered, *limit_rights.find_unapplied_limits(spec, rights, agents)):
        yield Finding(
            check="limits", severity=Severity.WARNING, what=each.problem, where=each.where, remedy=each.remedy
        )


def _check_ports(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    wanted = _list_ports(spec)
    if spec.has_other_hosts:
        endpoint = build_host_endpoint(spec)
        address, port = endpoint.interface.address, endpoint.choose_thespian_admin_port()
        wanted.append((f"the actors of {endpoint.name}", address, port))
    # Servers such as nginx and redis overwrite their environment, and with it the tag.
    ports_by_pid = _find_member_ports(directory)
    own = {*ports_by_pid, *(process.pid for process in membership.find_tagged_processes(f"{directory}/"))}
    if (admin := runtime_directory.find_running_actor_system(directory)) is not None:
        own.add(admin.pid)
    pids_by_port = {port: (pid,) for pid, port in ports_by_pid.items()}
    actors = () if admin is None else tuple(pid for pid in _list_family(admin.pid) if pid not in ports_by_pid)
    for who, host, port in wanted:
        if not ports.is_taken(host, port):
            continue
        holder = ports.holder_of(port, host_name=host, likely_pids=pids_by_port.get(port, actors))
        # Even root may be unable to see the sockets of a member that runs as another user.
        if port in pids_by_port if holder.pid is None else _is_own(holder.pid, own):
            continue
        remedy = "end that process, or choose another port in the configuration"
        alone = directory.with_name(f"loadbalancer-{port}")
        if who == BALANCER_LABEL and runtime_directory.find_launcher_pid(alone) is not None:
            end = f"quaestor down --cluster {alone.name}"
            remedy = f"that is `quaestor load-balancer`; stop it (`{end}`), or remove the agent LoadBalancer"
        yield Finding(
            check="ports",
            severity=Severity.ERROR,
            what=f"port {port} of {who} is taken by {holder}",
            where=join_address(host, port),
            remedy=remedy,
        )


def _list_ports(spec: ClusterSpec) -> list[tuple[str, str, int]]:
    """Return the owner, host name and port number of each port on which a cluster will listen."""
    wanted = [
        (name, agent.host_name, agent.ports[number - 1])
        for agent in spec.agents
        if agent.executable is not None and agent.ports
        for name, number in agent.members.items()
    ]
    if spec.balancer is not None:
        wanted.append((BALANCER_LABEL, spec.balancer.host_name, spec.balancer.port))
        if spec.balancer.xds is not None:
            wanted.append(("xds", spec.balancer.host_name, spec.balancer.xds.port))
        if spec.balancer.dns is not None:
            wanted.append(("dns", spec.balancer.dns.host, spec.balancer.dns.port))
    if spec.metrics is not None:
        wanted.append(("the metrics", spec.metrics.host, spec.metrics.port))
    if spec.api is not None:
        wanted.append(("the API", spec.api.host, spec.api.port))
    return wanted


def _check_firewall(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    """Yield a finding for each fixed port that this host, or another one that answers, cannot reach."""
    try:
        prober = PortProber(spec)
    except OSError as error:
        yield Finding(
            check="ports",
            severity=Severity.WARNING,
            what=f"cannot try the ports of the other hosts: {error.strerror}",
            where=f"host {spec.host}",
            remedy="run `quaestor doctor` on the machine with that host's address",
        )
        return
    with closing(prober):
        probes, joined = _fetch_probes(directory)
        probes[spec.host] = prober.wait()
    yield from find_blocked_ports(probes, joined=joined)


def _fetch_probes(directory: Path) -> tuple[dict[str, tuple[PortProbe, ...]], set[str]]:
    """Return the attempts of the hosts that answer, and the hosts whose greetings arrive."""
    cluster = RunningCluster(directory)
    try:
        if not cluster.own_host:
            return {}, set()
        hosts, answers = cluster.ask_hosts(PortProbesRequest(request_id=""), timeout_s=PROBES_TIMEOUT_S)
    except NotRunningError, OperationError:
        # The cluster need not run, and another check reports one that does not answer.
        return {}, set()
    probes = {name: answer.probes for name, answer in answers.items() if isinstance(answer, PortProbesReply)}
    return probes, {name for name, host in hosts.items() if host.state == HostConnectionState.JOINED}


def _check_cookie(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    """Yield a finding if the cookie that several hosts share cannot be loaded.

    The cookie's file needs no further check here: it was checked when the configuration was read.
    """
    endpoint = build_host_endpoint(spec)
    if endpoint.cookie_file and not paths.exists_or_is_unresponsive(endpoint.cookie_file):
        return
    # Reading the cookie removes it from the environment; --watch reads it again.
    digits = os.environ.get(COOKIE_VARIABLE)
    try:
        endpoint.obtain_cookie(directory)
    except OperationError as error:
        where = endpoint.cookie_file or f"{COOKIE_VARIABLE} in the environment"
        remedy = f"give all hosts the same {COOKIE_BYTES} random bytes"
        yield Finding(check="secrets", severity=Severity.ERROR, what=str(error), where=where, remedy=remedy)
    finally:
        if digits is not None:
            os.environ[COOKIE_VARIABLE] = digits


def _find_member_ports(directory: Path) -> dict[int, int | None]:
    """Return the port of each live process that the cluster has started as a member, by pid."""
    return {
        member.process.pid: member.port
        for file in (directory / "agents").glob("*.json")
        for member in AgentStateFile(file).load().members.values()
        if member.process is not None
        and not member.foreign
        and read_start_ticks(member.process.pid) == member.process.start_ticks
    }


def _list_family(pid: int) -> list[int]:
    """Return a process and its descendants, or nothing if it has ended."""
    try:
        return [pid, *(each.pid for each in psutil.Process(pid).children(recursive=True))]
    except psutil.Error:
        return []


def _is_own(pid: int, own: set[int]) -> bool:
    """Return whether a process is one of `own`, or is in the session of one or below one."""
    # It has ended, or /proc hides its remaining ancestors (hidepid).
    with suppress(psutil.Error, ProcessLookupError):
        while pid > 0:
            if pid in own or os.getsid(pid) in own:
                return True
            pid = psutil.Process(pid).ppid()
    return False


def _check_secret_files(spec: ClusterSpec) -> Iterator[Finding]:
    # Several agents may share a file.
    files = {name: (what, rules) for name, what, rules in _list_secret_files(spec) if name is not None}
    etcd = find_etcd_agent(spec)
    made_by_start = etcd.tls.client_certificate if etcd and find_certificate_directory(etcd) is not None else None
    for name, (what, rules) in files.items():
        try:
            file = read_secret_file(name, rules, max_bytes=0)
        except OSError as error:
            if not (isinstance(error, FileNotFoundError) and name == made_by_start):
                yield Finding(
                    check="secrets",
                    severity=Severity.ERROR,
                    what=f"{what}: {describe_read_error(name, error)}",
                    where=name,
                    remedy="put a file there that only the cluster's user can read, or name another one",
                )
            continue
        mode = stat.S_IMODE(file.status.st_mode)
        # systemd's credentials and Debian's keys belong to root, who lets this user read them by an ACL or a group.
        granted = stat.S_IRGRP if file.status.st_uid == 0 != os.geteuid() else 0
        if mode & 0o077 & ~granted:
            yield _report_mode(f"{what} can be read or replaced by others (mode {mode:03o})", name)
            continue
        for warning in file.warnings:
            flaw, _, remedy = warning.rpartition("; ")
            yield Finding(check="secrets", severity=Severity.WARNING, what=f"{what}: {flaw}", where=name, remedy=remedy)


def _list_secret_files(spec: ClusterSpec) -> Iterator[tuple[str | None, str, SecretFileRules]]:
    """Yield the path, purpose and permission rules of each configured file that holds a secret."""
    if spec.balancer is not None:
        # A certificate without a key beside it has the key in its own file.
        yield spec.balancer.private_key_file or spec.balancer.certificate, "the balancer's key", PRIVATE_KEY_FILE_RULES
    if spec.api is not None:
        yield spec.api.private_key_file, "the key of the API", PRIVATE_KEY_FILE_RULES
        yield spec.api.tokens_file, "the tokens of the API", PRIVATE_FILE_RULES
    yield from (
        (_get_key_file(agent.tls), f"the key for {agent.agent_type}", PRIVATE_KEY_FILE_RULES) for agent in spec.agents
    )
    for store in spec.stores:
        yield store.password_file, "the password for etcd", PASSWORD_FILE_RULES
        yield _get_key_file(store.tls), "the key for etcd", PRIVATE_KEY_FILE_RULES
    # The other names are those of `{env:NAME}`.
    env_files = () if spec.origin is None else (name for name in spec.origin.secrets if name.startswith("/"))
    yield from ((name, "envFile", ENV_FILE_RULES) for name in env_files)


def _get_key_file(tls: ClientTls) -> str | None:
    return tls.client_private_key_file or tls.client_certificate


def _report_mode(what: str, file: str) -> Finding:
    remedy = f"chmod 600 {shlex.quote(file)}; its owner must be the user that runs the cluster"
    return Finding(check="secrets", severity=Severity.ERROR, what=what, where=file, remedy=remedy)


def _check_receivers(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    remedy = "fix that, and test it: quaestor notify --test"
    try:
        saved = alert_file.load_alerts(runtime_directory.find_log_directory(os.environ, directory))
    except OperationError as error:
        yield Finding(check="alerts", severity=Severity.ERROR, what=str(error), where="notify", remedy=remedy)
        return
    for receiver in spec.notify:
        if unsent := [each for each in saved.get_receiver(receiver.name).notifications if each.last_error]:
            what = f"{receiver.name} does not get its messages ({len(unsent)} wait): {unsent[-1].last_error}"
            where = f"clusterConfig.notify.{receiver.name}"
            yield Finding(check="alerts", severity=Severity.ERROR, what=what, where=where, remedy=remedy)


def _check_certificates(spec: ClusterSpec) -> Iterator[Finding]:
    for certificate, key in list_certificates(spec):
        if (times := read_validity_period(certificate, key)) is None:
            continue
        if (found := check_certificate_expiry(*times, now=datetime.now(UTC), file=certificate)) is not None:
            yield found
