"""Makes this machine the host that a token names: fetches the files, checks them and the ports, and starts."""

from __future__ import annotations

import asyncio
import errno
import os
import shlex
import socket
import subprocess
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from quaestor_actors.adapters.connections.port_probes import PortProber
from quaestor_actors.adapters.joining.channel import KNOWN_TOKEN, JoinAnswerJson, JoinChannel, receive_exactly
from quaestor_actors.adapters.joining.etcd_flag import set_removal_flag
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.drain_file import write_drain_file
from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME
from quaestor_actors.adapters.records.host_versions_file import HOST_VERSIONS_FILE_NAME
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.config import load_cluster
from quaestor_actors.core.access.keyring import Keyring
from quaestor_actors.core.diagnosis.blocked_ports import ACTORS, ETCD_CLIENTS, ETCD_MEMBERS, REFUSED, list_port_probes
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME, find_etcd_agent, manages_etcd
from quaestor_actors.core.hosts.admission import JOIN_LISTENER_NAME, JoinToken, derive_token_id
from quaestor_actors.core.hosts.cluster_keys import build_agreement_key
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import HostConnectionState, MemberState
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.host_list import explain_unready_etcd
from quaestor_actors.operations.actions.join_files import JoinRecord, choose_unused_path, open_record, write_files
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.registry_store import query_store
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.transport.routing import open_routed_connection
from quaestor_actors.transport.running_clusters import find_live_cluster
from quaestor_actors.util import ports, running_code
from quaestor_actors.util.directory_names import read_symlinks

CONNECT_TIMEOUT_S: Final = 10.0
ANSWER_TIMEOUT_S: Final = 45.0
_AGAIN: Final = "and run this command again"


def join_cluster(token: JoinToken, directory: Path, run: CommandRun, *, should_start: bool) -> None:
    """Join a cluster with its configuration in a directory. After any error, the same call continues.

    Raises:
        ConfigError: this machine cannot run the configuration.
        ConflictError: the token is refused, or something on this machine is in the way.
        OperationError: a step has failed.
    """
    _check_address(token)
    try:
        record = open_record(directory, derive_token_id(token.secret).hex())
        runtime = _find_cluster(record.checked_cluster) if record.checked_cluster else None
        if runtime is None or runtime_directory.find_launcher_pid(runtime) is None:
            spec = _prepare(token, directory, record, run)
            arguments = ["-c", str(directory), "--host", spec.host]
            if not should_start:
                start = shlex.join(["quaestor", "cluster", *arguments])
                run.report(f"start {spec.host} with `{start}`, or as a service: see `quaestor install-service --help`")
                return
            _start_cluster(arguments, run)
            runtime = find_live_cluster(os.environ, spec.name)
    except OSError as error:
        raise OperationError(
            f"cannot use {error.filename or directory}: {error.strerror}; fix that, {_AGAIN}"
        ) from error
    cluster = RunningCluster(runtime)
    run.wait(cluster, lambda: _find_blocker(cluster))
    run.report(f"{cluster.own_host} has joined {cluster.name}")


def _check_address(token: JoinToken) -> None:
    try:
        ports.try_to_bind(socket.AF_INET, token.address, 0)
    except OSError as error:
        raise ConflictError(
            f"the token is for the host at {token.address}, which is no address of this machine; run this command "
            "there, or admit this machine with its own address"
        ) from error


def _find_cluster(name: str) -> Path | None:
    try:
        return find_live_cluster(os.environ, name)
    except NotRunningError:
        return None


def _prepare(token: JoinToken, directory: Path, record: JoinRecord, run: CommandRun) -> ClusterSpec:
    answer = _ask_host(token, record)
    if not record.checked_cluster and _find_cluster(name := answer["cluster"]) is not None:
        raise ConflictError(
            f"a cluster {name} runs here already; stop it with `quaestor down --members --cluster {name}`, {_AGAIN}"
        )
    write_files(directory, answer, environ=os.environ, report=run.report)
    spec = _check_files(directory, answer, run)
    if not record.checked_cluster:
        _check_ports(token, record, spec, run)
        asyncio.run(_check_etcd(spec))
        _forget_past(spec, directory, answer, run)
        replace(record, checked_cluster=spec.name).save(directory)
    return spec


async def _check_etcd(spec: ClusterSpec) -> None:
    """Check that an external etcd is that of the other hosts. With another one, floating members would run twice."""
    agent = find_etcd_agent(spec)
    if not spec.stores or manages_etcd(spec) or (agent is not None and agent.process_count):
        return
    key = build_agreement_key(spec.name)
    remedy = f"nothing was started. Give the cluster an address of its etcd that all hosts reach, {_AGAIN}"
    try:
        async with query_store(spec.stores[:1], lambda store: store.range(key)) as (_, found):
            if not found.entries:
                raise ConflictError(
                    f"the etcd that this machine reaches lacks {key}, so it is probably another one; {remedy}"
                )
    except OperationError as error:
        raise OperationError(f"this machine cannot use the cluster's etcd ({error}); {remedy}") from error


def _forget_past(spec: ClusterSpec, directory: Path, answer: JoinAnswerJson, run: CommandRun) -> None:
    """Clear the records of a machine that was removed from the cluster. etcd moves its own old data aside."""
    logs = runtime_directory.find_default_log_directory(os.environ, spec.name)
    if logs.exists():
        write_drain_file(logs, None)
    set_removal_flag(spec, is_removed=False)
    if spec.cookie_file is not None:
        # It may have left in the middle of a change of the cookie, and would accept the retired one.
        keyring = Keyring(cookies=(bytes.fromhex(answer["cookie"]),), retired=tuple(answer["retired"]))
        KeyringFile(Path(spec.cookie_file), read_symlinks(directory), cluster=spec.name, host=spec.host).reset(keyring)
    (logs / HOST_VERSIONS_FILE_NAME).unlink(missing_ok=True)
    # The launcher might start with a configuration of the history, or roll back to one.
    if (history := logs / HISTORY_DIRECTORY_NAME).exists():
        run.report(f"moved the previous history to {history.rename(choose_unused_path(history))}")


def _ask_host(token: JoinToken, record: JoinRecord, *, tries_ports: bool = False) -> JoinAnswerJson:
    where = "{}:{}".format(*token.admitting_host)
    try:
        with open_routed_connection(
            token.admitting_host, JOIN_LISTENER_NAME, timeout_s=CONNECT_TIMEOUT_S, source_address=token.address
        ) as connection:
            connection.settimeout(ANSWER_TIMEOUT_S)
            connection.sendall(derive_token_id(token.secret))
            if receive_exactly(connection, 1) != KNOWN_TOKEN:
                raise ConflictError(
                    f"the host at {where} does not know this token; a newer token, a removal or a new cookie revokes "
                    "it. `quaestor hosts admit` prints a new one"
                )
            channel = JoinChannel(connection, token.secret, is_new_host=True)
            channel.send({"join_id": record.join_id, "tries_ports": tries_ports})
            answer: JoinAnswerJson = channel.receive()
    except OSError as error:
        raise OperationError(
            f"cannot join through {where}: {error.strerror or error}; check that the port is open and that "
            f"`quaestor hosts` there lists {token.address}, {_AGAIN}"
        ) from error
    if "refusal" in answer:
        raise ConflictError(answer["refusal"])
    return answer


def _check_files(directory: Path, answer: JoinAnswerJson, run: CommandRun) -> ClusterSpec:
    try:
        loaded = load_cluster(directory, environ=os.environ, host=answer["host"])
    except ConfigError:
        run.report(f"{answer['host']} cannot run the configuration yet; provide what is missing, {_AGAIN}")
        raise
    if loaded.spec.digest != answer["digest"]:
        unsent = {path for name, path in loaded.configuration.paths_by_name.items() if name not in answer["files"]}
        raise ConflictError(
            f"this machine has another configuration than {answer['admitting_host']}; remove or copy these files so "
            f"that both agree, {_AGAIN}: {', '.join(sorted(unsent.union(answer['external_files'])))}"
        )
    return loaded.spec


def _check_ports(token: JoinToken, record: JoinRecord, spec: ClusterSpec, run: CommandRun) -> None:
    """Check the ports in both directions. A member of etcd that the others cannot reach may cost the majority."""
    needed = {ACTORS, ETCD_CLIENTS, ETCD_MEMBERS} if manages_etcd(spec) else {ACTORS}
    own = {each.port: each for each in list_port_probes(spec) if each.host == spec.host}
    with ExitStack() as listeners:
        for port in (port for port, each in own.items() if each.purpose in needed):
            try:
                listeners.enter_context(socket.create_server((token.address, port)))
            except OSError as error:
                is_taken = error.errno == errno.EADDRINUSE
                why = f"it is taken by {ports.holder_of(port, host_name=token.address)}" if is_taken else error.strerror
                raise ConflictError(f"cannot listen at {token.address}:{port}: {why}; free it, {_AGAIN}") from error
        answer = _ask_host(token, record, tries_ports=True)
    other, blocked = answer["admitting_host"], []
    with closing(PortProber(spec)) as prober:
        probes = [(spec.host, each) for each in prober.wait() if each.host == other]
    probes += [(other, replace(own[port], error=error)) for port, error in answer["port_errors"] if port in own]
    for source, probe in probes:
        text = f"{source} cannot reach {probe.address}:{probe.port}, for {probe.purpose}: {probe.error}"
        if probe.error and probe.purpose in needed:
            blocked.append(text)
        elif probe.error not in {"", REFUSED}:
            run.report(f"warning: {text}")
    if blocked:
        raise OperationError(
            f"{'; '.join(blocked)}; nothing was started. Open that in the firewall, or start what listens there, "
            f"{_AGAIN}"
        )


def _start_cluster(arguments: list[str], run: CommandRun) -> None:
    """Start a launcher as a new program, whose command line has no token. It prints its own errors."""
    command = [*running_code.build_module_command("quaestor_actors.cli.main"), "cluster", "--detach", *arguments]
    try:
        code = subprocess.run(command, stdin=subprocess.DEVNULL, timeout=run.left_s, check=False).returncode
    except subprocess.TimeoutExpired as error:
        raise TimedOutError("this host is still starting; `quaestor status` shows what it waits for") from error
    if code:
        raise OperationError(f"the cluster has not started; fix the error above, {_AGAIN}")


def _find_blocker(cluster: RunningCluster) -> str:
    hosts = cluster.fetch_hosts()
    if not any(each.state == HostConnectionState.JOINED and each.is_current for each in hosts.values()):
        return "no other host answers yet, see `quaestor hosts`"
    own = hosts[cluster.own_host]
    for member in own.tree.members if own.tree else ():
        if member.member == ETCD_MEMBER_NAME:
            if member.state != MemberState.SERVING:
                return f"{member.member} is {member.state}: {member.reason}"
            return explain_unready_etcd(cluster, hosts.values(), own.name)
    return explain_unready_etcd(cluster, ())
