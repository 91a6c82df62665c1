"""Events that another host's reply cannot hold are not left out silently."""

from __future__ import annotations

import time

from quaestor_actors.actors.hosts.record_replies import TYPICAL_EVENT_BYTES, answer_request
from quaestor_actors.actors.messages.records import EventsRequest
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.periods import UNLIMITED_PERIOD
from quaestor_actors.operations.queries.events_of_hosts import AllHostsEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher


class OtherHost(RemoteLogFetcher):
    """Answers from a directory, with at most five events."""

    def __init__(self, directory):
        super().__init__()
        self._directory = directory

    def split_selectors(self, selectors):
        return {"a2": tuple(selectors)}

    def fetch_events(self, _selectors, since, count=None, *, until=None):
        request = EventsRequest(request_id="", selectors=(), since=since["a2"], count=count, until=until)
        return {"a2": answer_request(self._directory, request, page_bytes=5 * TYPICAL_EVENT_BYTES)}


def test__cut_replies__get_a_remark_once_for_each_gap(tmp_path):
    reader, log = AllHostsEventReader(None, OtherHost(tmp_path), ()), EventLog(tmp_path / "W.events")

    def write(count):
        event = {"kind": EventKind.MEMBER, "subject": "W/1", "before": None, "after": "serving"}
        log.append([Event(at=time.time(), reason=str(number), **event) for number in range(count)])

    write(6)
    assert len(reader.read_newest(UNLIMITED_PERIOD, None)) == 5
    assert reader.take_gaps() == ["there are older events on a2 itself"]
    write(2)
    assert (len(reader.fetch_remote()), reader.take_gaps()) == (2, [])
    write(6)
    assert len(reader.fetch_remote()) == 5
    assert reader.take_gaps() == ["left out: some events of a burst on a2; that host itself has them"]
