"""An import keeps well-known databases and queues from running twice, whatever tool they come from."""

from __future__ import annotations

import pytest
from unit.importing.imports import translated


@pytest.mark.parametrize(
    "files",
    [
        {"Procfile": "db: redis-server --port $PORT\n"},
        {"supervisord.conf": "[program:db]\ncommand=redis-server\n"},
        {"db.service": "[Service]\nExecStart=/usr/bin/redis-server /etc/redis.conf\n"},
        {"ecosystem.config.js": "module.exports = {apps: [{name: 'db', script: 'redis-server --save 60 1'}]}"},
        {"process-compose.yaml": "processes:\n  db:\n    command: mkdir -p data && redis-server\n"},
        {"compose.yaml": "services:\n  db:\n    image: '${IMAGE:-redis:7}'\n"},
        {"compose.yaml": "services:\n  db:\n    build: .\n", "Dockerfile": "FROM redis:7 AS base\nFROM base\n"},
    ],
)
def test__redis__never_runs_twice_and_a_note_says_so(files: dict[str, str]) -> None:
    result = translated(files, is_checked="compose.yaml" not in files)
    assert result.keys("db", "neverRunTwice") == [True]
    assert "looks like Redis, so it got neverRunTwice: true" in result.text


def test__several_members_a_job_and_a_client__get_only_keys_that_fit() -> None:
    result = translated(
        {
            "compose.yaml": """
                services:
                  shards: {command: redis-server, scale: 2}
                  web: {command: server --cache redis, image: shop}
                """
        }
    )
    assert [result.keys(name, "neverRunTwice", "maxSurge") for name in ("shards", "web")] == [[None, 0], [None, None]]
    files = {
        "save.service": "[Service]\nType=oneshot\nExecStart=/bin/mongod\n",
        "save.timer": "[Timer]\nOnCalendar=daily\n",
    }
    assert translated(files, *files).keys("save", "neverRunTwice", "schedule") == [None, "0 0 * * *"]
