"""What the units of systemd become."""

from __future__ import annotations

import resource
import subprocess
from pathlib import Path

import pytest
from unit.importing.imports import refusal, translated

from quaestor_actors.importing.references import UntranslatableError
from quaestor_actors.importing.schedules import convert_calendar, convert_cron, convert_interval


def test_a_service_with_its_drop_in() -> None:
    result = translated(
        {
            "web.service": r"""
                [Unit]
                Description=The shop
                [Service]
                Environment="A=x y" B=old
                ExecStart=/bin/old
                Restart=on-failure
                LimitNOFILE=512
                UMask=0027
                TimeoutStopSec=1min 5s
                PrivateTmp=yes
                """,
            "web.service.d/own.conf": r"""
                [Service]
                Environment=B=new
                ExecStart=
                ExecStart=/bin/web $A ${A} \
                # a comment within the line
                    "%n \x41" 100%% $$
                """,
        }
    )
    assert result.command("web") == ["/bin/web", "x", "y", "x y", "web.service A", "100%", "$"]
    assert result.keys("web", "workingDirectory", "restart", "intensity", "periodSeconds") == [
        "/",
        "transient",
        None,
        None,
    ]
    assert result.keys("web", "rlimits", "umask", "maxShutdownTimeSeconds") == [{"nofile": 512}, "027", 65]
    assert result.agents["web"]["environmentVariables"] == {"A": "x y", "B": "new"}
    assert "# The shop\n  - agentType: web" in result.text
    assert list(result.notes) == ["web.service:10 PrivateTmp"]


def test_a_start_limit_that_the_unit_sets_becomes_the_intensity() -> None:
    result = translated({"a.service": "[Unit]\nStartLimitBurst=3\n[Service]\nExecStart=/bin/a\nRestart=always\n"})
    assert result.keys("a", "intensity", "periodSeconds") == [3, 10]


def test_the_variables_of_a_file_are_split_by_the_import_and_inserted_by_a_shell(folder: Path) -> None:
    result = translated(
        {
            "a.service": f"""
                [Service]
                Environment=OPTIONS=default KEPT=1
                EnvironmentFile={folder}/a.env
                EnvironmentFile=-{folder}/none.env
                ExecStartPre=-/bin/false
                ExecStartPre=/bin/echo "it's; first"
                ExecStart=/usr/bin/printf <%%s> $OPTIONS $NONE $KEY x${{ROOM}}
                RuntimeDirectory=a b
                """,
            "a.env": "OPTIONS=-a 'b c' *\nKEY=secret\nROOM=room #12\n",
        }
    )
    assert result.keys("a", "envFile", "environmentVariables") == [
        [{"path": "./a.env", "format": "systemd"}],
        {"KEPT": "1", "RUNTIME_DIRECTORY": "/run/a:/run/b"},
    ]
    run = subprocess.run(
        result.command("a"), env={"KEY": "k", "ROOM": "* *"}, capture_output=True, text=True, check=True
    )
    assert run.stdout == "it's; first\n<-a><b c><*><k><x* *>"
    assert "secret" not in result.text
    assert "optional" in result.notes["a.service:4 EnvironmentFile"]
    assert "no longer reaches" in result.notes["a.service:7 ExecStart $OPTIONS"]


def test_readiness_exit_codes_and_the_stop() -> None:
    result = translated(
        {
            "db.service": """
                [Unit]
                BindsTo=other.service
                [Service]
                Type=notify
                WatchdogSec=20
                TimeoutStartSec=5min
                Restart=on-failure
                SuccessExitStatus=TEMPFAIL 3
                SuccessExitStatus=SIGUSR1
                RestartForceExitStatus=3
                KillMode=process
                KillSignal=INT
                ExecStart=/bin/db
                ExecStop=/bin/ask $MAINPID
                ExecReload=/bin/kill -HUP $MAINPID
                """,
            "web.service": "[Unit]\nAfter=db.service\n[Service]\nExecStart=/bin/web\n",
        },
        "db.service",
        "web.service",
    )
    assert result.keys("db", "probe", "watchdogSeconds", "startupWaitSeconds", "maxSurge") == ["notify", 20, 300, 0]
    assert result.keys("db", "normalExitCodes", "stopSignalTarget", "stopCommand") == [
        [75, 138],
        "main",
        """sh -c '/bin/ask "${MAINPID}"; kill -INT $MAINPID 2>/dev/null || true'""",
    ]
    assert result.keys("web", "dependsOn", "stopSignalTarget") == [{"db": "serving"}, None]
    assert sorted(result.notes) == ["db.service:11 KillMode", "db.service:15 ExecReload", "db.service:2 BindsTo"]
    assert "does not stop when another" in result.notes["db.service:2 BindsTo"]
    assert "`quaestor signal`" in result.notes["db.service:15 ExecReload"]


def test_no_limit_of_open_files_becomes_one_that_a_process_can_have() -> None:
    result = translated({"a.service": "[Service]\nExecStart=/bin/a\nLimitNOFILE=infinity\n"})
    limit = result.agents["a"]["rlimits"]["nofile"]
    assert limit >= resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    subprocess.run(["sh", "-c", f"ulimit -n {limit}"], check=True)
    assert f"became {limit}" in result.notes["a.service:3 LimitNOFILE"]


@pytest.mark.parametrize(
    ("name", "setting", "is_of_system", "is_guess"),
    [
        ("system/a", "", True, False),
        ("a", "Group=x", True, False),
        ("user/a", "", False, False),
        ("a", "", False, True),
    ],
)
def test_evidence_tells_whose_unit_it_is(name: str, setting: str, *, is_of_system: bool, is_guess: bool) -> None:
    unit = f"[Service]\nExecStart=/bin/a %t\n{setting}\n[Install]\nWantedBy=default.target\n"
    result = translated({f"{name}.service": unit})
    assert (result.command("a") == ["/bin/a", "/run"]) == is_of_system
    assert ("systemd --user" in result.text) == is_guess


def test_a_folder_has_instances_timers_and_an_order() -> None:
    Path("units/multi-user.target.wants").mkdir(parents=True)
    Path("units/multi-user.target.wants/worker@eu.service").symlink_to("../worker@.service")
    Path("units/masked.service").symlink_to("/dev/null")
    result = translated(
        {
            "units/worker@.service": "[Unit]\nAfter=network.target setup.service\n[Service]\nExecStart=/bin/work %i\n",
            "units/unused@.service": "[Service]\nExecStart=/bin/unused\n",
            "units/setup.service": "[Service]\nType=oneshot\nExecStart=/bin/setup\n[Install]\n",
            "units/backup.service": "[Service]\nType=oneshot\nExecStart=/bin/backup\nTimeoutStartSec=1h\n",
            "units/nightly.timer": "[Timer]\nUnit=backup.service\nOnCalendar=03:30 Europe/Berlin\nPersistent=true\n",
        },
        "units",
    )
    assert sorted(result.agents) == ["backup", "setup", "worker-eu"]
    assert result.command("worker-eu") == ["/bin/work", "eu"]
    assert result.keys("worker-eu", "dependsOn") == [{"setup": "completed"}]
    job = result.keys("backup", "schedule", "timeZone", "missedRuns", "maxRunSeconds")
    assert job == ["30 3 * * *", "Europe/Berlin", "catch_up", 3600]
    assert {"units/masked.service", "units/unused@.service", "units/worker@.service:2 After=network.target"} < set(
        result.notes
    )


def test_an_instance_is_named_like_a_file_and_has_limits() -> None:
    template = {"a@.service": "[Service]\nExecStart=/bin/a %I\nMemoryMax=1G\nCPUQuota=150%\n"}
    assert "import them by name: a@1.service" in refusal(template)
    result = translated(template, "a@srv-www.service")
    assert result.command("a-srv-www") == ["/bin/a", "srv/www"]
    assert result.keys("a-srv-www", "memoryLimitMegabytes", "cpuLimit") == [1074, 1.5]


@pytest.mark.parametrize(
    ("calendar", "schedule"),
    [
        ("weekly", "0 0 * * 1"),
        ("*:0/15", "*/15 * * * *"),
        ("*-*-* 00,12:05:00", "5 0,12 * * *"),
        ("Fri..Sun,Mon *-*-* 08..10:00", "0 8-10 * * 0,1,5,6"),
        ("Saturday 5/6:00", "0 5-23/6 * * 6"),
        ("*:*:0/20", "*/20 * * * * *"),
        ("*-01,07-01", "0 0 1 1,7 *"),
        ("*-*~01", "0 0 L * *"),
        ("Mon *-*-08..14 03:00", "0 3 * * 1#2"),
    ],
)
def test_a_calendar_becomes_cron(calendar: str, schedule: str) -> None:
    assert convert_calendar(calendar) == (schedule, "")


@pytest.mark.parametrize("calendar", ["Mon *-*-02..08 03:00", "*:*:30.5", "2030-01-01", "*-*~02", "often"])
def test_a_calendar_without_a_known_expression_is_not_approximated(calendar: str) -> None:
    with pytest.raises(UntranslatableError):
        convert_calendar(calendar)


def test_seconds_get_a_sixth_field():
    assert (convert_interval(15), convert_cron("*/10 * * * * *")) == (
        "*/15 * * * * *",
        "*/10 * * * * *",
    )
    with pytest.raises(UntranslatableError):
        convert_interval(45)
