"""What the settings of supervisord become."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.importing.imports import refusal, translated


def test_the_defaults_of_supervisord_are_written_out() -> None:
    result = translated({"supervisord.conf": "[program:a]\ncommand=sleep 9\n"})
    assert result.agents["a"] == {
        "agentType": "a",
        "executablePath": "sleep",
        "commandLineArguments": "9",
        "workingDirectory": ".",
        "probe": "none",
        "clusterShutdownAction": "Kill",
        "restart": "transient",
        "stableSeconds": 1,
        "maxShutdownTimeSeconds": 10,
        "logMaxMegabytes": 53,
        "logFiles": 10,
        "environmentVariables": {},
    }
    assert result.notes == {}


def test_includes_have_their_own_here_and_override_the_first_file(folder: Path) -> None:
    result = translated(
        {
            "supervisord.conf": """
                [DEFAULT]
                stopwaitsecs=3
                [include]
                files=conf.d/*.ini none/*.conf
                [program:a]
                command=sleep 1
                autorestart=false
                """,
            "conf.d/b.ini": "[program:a]\nAutoRestart = TRUE\n[program:b]\ncommand=%(here)s/b %(here)s\n",
        }
    )
    assert result.keys("a", "restart", "maxShutdownTimeSeconds") == ["permanent", 3]
    assert result.command("b") == ["./conf.d/b", f"{folder}/conf.d"]
    assert result.notes == {"supervisord.conf:4 files": "no file matches none/*.conf on this machine"}


def test_processes_that_differ_by_their_number_become_agents_of_their_own() -> None:
    program = "command=run {}\nnumprocs=2\nprocess_name=%(process_num)02d\n"
    result = translated(
        {"a.conf": f"[program:a]\n{program.format('%(process_num)s')}[program:b]\n{program.format('x')}"}
    )
    assert [result.command(name) for name in result.agents] == [["run", "0"], ["run", "1"], ["run", "x"]]
    assert {name: agent.get("processCount") for name, agent in result.agents.items()} == {
        "a-00": None,
        "a-01": None,
        "b": 2,
    }


def test_variables_come_from_the_daemon_the_program_and_the_launcher(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COUNT", "4")
    result = translated(
        {
            "a.conf": """
                [supervisord]
                environment=A=1,B="x,y"
                [program:a]
                command=run %(ENV_B)s%(ENV_C)s
                environment=A='2',
                    C=z,PATH=/opt/bin:%(ENV_PATH)s,
                numprocs=%(ENV_COUNT)s
                """
        }
    )
    assert result.agents["a"]["environmentVariables"] == {"A": "2", "B": "x,y", "C": "z", "PATH": "/opt/bin:{env:PATH}"}
    assert result.command("a") == ["env", "run", "x,yz"]
    assert result.agents["a"]["processCount"] == 4
    assert "current value" in result.notes["a.conf:7 numprocs"]


def test_a_priority_waits_for_the_last_one_whose_programs_stay() -> None:
    programs = {"db": "priority=1", "task": "priority=2\nstartsecs=0", "off": "priority=3\nautostart=no", "web": ""}
    result = translated(
        {"a.conf": "".join(f"[program:{name}]\ncommand=x\n{more}\n" for name, more in programs.items())}
    )
    assert result.keys("web", "dependsOn") == result.keys("task", "dependsOn") == [{"db": "started"}]
    assert result.keys("off", "processCount") == [0]


def test_each_setting_without_a_counterpart_is_listed_with_its_line() -> None:
    result = translated(
        {
            "a.conf": """
                [inet_http_server]
                password=secret
                [eventlistener:memory]
                command=memmon
                [program:a]
                command=x
                exitcodes=0,2
                stdout_logfile=/dev/stdout
                stdout_logfile_maxbytes=0
                depends_on=b
                stopasgroup=false
                """
        }
    )
    assert sorted(result.notes) == [
        "a.conf:1 [inet_http_server]",
        "a.conf:10 depends_on",
        "a.conf:11 stopasgroup",
        "a.conf:3 [eventlistener:memory]",
        "a.conf:7 exitcodes",
        "a.conf:8 stdout_logfile",
        "a.conf:9 stdout_logfile_maxbytes",
    ]
    assert "# NOTE a.conf:7 exitcodes: only 0 is a normal end" in result.text
    assert result.keys("a", "logMaxMegabytes") == [None]
    assert "secret" not in result.text


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("user=me", "a.conf:1: [program:a] has no command"),
        ("command=x 'y", "a.conf:2: command: a quote is not closed"),
        ("command=date +%s", "a.conf:2: command: a % begins no %(name)s; write %%"),
        ("command=x %(HOME)s", "write %(ENV_HOME)s"),
        ("command=x\nautorestart=always", "a.conf:3: autorestart: expected true, false or unexpected, found 'always'"),
        ("command=x\nenvironment=A=1 B=2", "a.conf:3: environment: expected NAME="),
        ("command=x\nnumprocs=99999999", "a.conf:3: numprocs: expected a number from 0 to"),
        ("command=x\nno sign", "a.conf:3: expected name=value"),
    ],
)
def test_a_fault_is_named_with_its_line(settings: str, message: str) -> None:
    assert message in refusal({"a.conf": f"[program:a]\n{settings}\n"})
