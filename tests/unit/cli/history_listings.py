"""An invented history, for tests of the renderers."""

from __future__ import annotations

from datetime import UTC
from typing import Any

from support.listings import NOW

from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, ChangeStepKind
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.operations.views.history import build_entry_listing, build_history_listing
from quaestor_actors.operations.views.listing import OutputListing

_CONFIGURATION = Configuration(
    files={"/srv/shop/current/quaestor.cluster.config.yml": b"agents: []\n"},
    folder="/srv/shop/current",
    links={"/srv/shop/current": "/srv/shop/releases/41"},
    digest="0123456789ab",
)
_REPLACED = tuple(f"replace  Worker/{number}: arguments changed" for number in (1, 2, 3))
_WHY = "Worker/1: KeyError: 'größe\x1b[2J'; exited with code 3; did not serve within 8 s"


def _entry(number: int, result: ConfigurationOutcome, reason: str = "", **changes: Any) -> HistoryEntry:
    values = {"by": "anna", "how": "the file was saved", "actions": _REPLACED[:number], "former": 1, **changes}
    return HistoryEntry(
        number=number,
        at=NOW + 100 * number,
        result=result,
        reason=reason,
        judged_at=None if result is ConfigurationOutcome.TRIAL else NOW + 100 * number + 12,
        configuration=_CONFIGURATION,
        **values,
    )


PAST = ConfigurationHistory(
    entries=(
        _entry(1, ConfigurationOutcome.GOOD, by="root", how="launched", actions=(), former=None),
        _entry(
            2,
            ConfigurationOutcome.ROLLED_BACK,
            _WHY,
            steps=(ChangeStep(kind=ChangeStepKind.PROVE, agents=("Worker",)),),
        ),
        _entry(3, ConfigurationOutcome.PAUSED, _WHY),
        _entry(4, ConfigurationOutcome.REPLACED),
        _entry(5, ConfigurationOutcome.ABORTED, "aborted by ben", how="apply", canary=Canary(count=1)),
        _entry(6, ConfigurationOutcome.GOOD, how="rollback to 1"),
    )
)


def history_listings() -> dict[str, OutputListing[Any]]:
    """Return one list of each kind, by name."""
    lines = ("--- /a/b.yml", "+++ /a/b.yml", "@@ -1,2 +1,2 @@", " agents:", "-  - PASSWORD: ***", "+  - PASSWORD: ***")
    return {
        "history": build_history_listing(PAST, cluster="demo", zone=UTC),
        "history-entry": build_entry_listing(PAST, PAST.entries[1], lines, cluster="demo", width=100, zone=UTC),
    }
