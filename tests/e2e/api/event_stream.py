"""Reads a stream of the API as a browser does."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPResponse
from typing import Any
from urllib.parse import urlencode

from testbed.api_cluster import ApiClient


class EventStream:
    """A browser's `EventSource`: it gives back the id of the last message when it connects again."""

    def __init__(self, api: ApiClient, path: str, **parameters: Any) -> None:
        self.api = api
        self._address = f"{path}?{urlencode({**parameters, 'follow': 'true'}, doseq=True)}"
        self.last_id = ""

    @contextmanager
    def connected(self) -> Iterator[Iterator[Any]]:
        """Yield the documents of all messages, as they come, until the server ends the stream."""
        headers = {"Last_Event_ID": self.last_id} if self.last_id else {}
        with self.api.opened("GET", self._address, Accept="text/event-stream", **headers) as response:
            assert response.status == 200, response.read()
            yield self._documents(response)

    def _documents(self, response: HTTPResponse) -> Iterator[Any]:
        data: list[str] = []
        last_id = self.last_id
        while line := response.readline().decode():
            name, _, value = line.removesuffix("\n").partition(": ")
            match name:
                case "data":
                    data.append(value)
                case "id":
                    last_id = value
                case "":
                    self.last_id = last_id
                    yield from map(json.loads, data)
                    data = []
