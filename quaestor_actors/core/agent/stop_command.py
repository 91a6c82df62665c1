"""Builds the settings with which a member's stop command is started."""

from __future__ import annotations

import posixpath
import shlex
from dataclasses import replace

from quaestor_actors.core.agent.launch import LaunchSpec, build_launch_spec
from quaestor_actors.core.placeholders import MAIN_PID_VARIABLE
from quaestor_actors.core.spec import AgentSpec


def build_stop_command_launch(command: str, agent: AgentSpec, number: int, *, port: int | None, pid: int) -> LaunchSpec:
    """Return the launch settings of a stop command: those of its member, with another program.

    Args:
        command: the command, which is split as in a shell.
        agent: the settings with which the member's process was started.
        number: the member's number.
        port: the port of its process.
        pid: the pid of its process.
    """
    # A member that is being removed may have no fixed port any more.
    launch = replace(build_launch_spec(replace(agent, ports=()), number), number=number, main_pid=pid)
    program, *arguments = shlex.split(command)
    program = launch.fill_placeholders(program, port=port)
    if "/" in program and launch.working_directory is not None:
        program = posixpath.join(launch.working_directory, program)
    environment = (*launch.environment, (MAIN_PID_VARIABLE, str(pid)))
    return replace(launch, executable=program, arguments=shlex.join(arguments), environment=environment)
