"""Finds the service of a request on a shared port, and answers the requests that are for none."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from urllib.parse import unquote

from aiohttp import hdrs

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.gateway_routes import Routes
from quaestor_actors.gateway import cors, headers
from quaestor_actors.gateway.exchange import Exchange
from quaestor_actors.gateway.refusals import Refusal, make_json, refuse_without_descriptor
from quaestor_actors.util.printable import make_printable

MODELS_PATH = "/v1/models"


class Router:
    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self.searching: set[Exchange] = set()
        """The requests whose bodies are received or parsed."""
        if routes.models:
            # An installation that was upgraded from 0.5.0 may lack the parsers.
            from quaestor_actors.gateway.body_model import find_model  # noqa: PLC0415 - as above

            self._find_model = find_model

    async def route(self, exchange: Exchange, has_room: Callable[[], bool]) -> GatewaySpec | None:
        """Return None if the request has its answer. `has_room` tells whether one more request may be searched."""
        spec = None
        with exchange.refusing():
            spec = await self._find_service(exchange, has_room)
        return spec  # noqa: RET504 - a refusal ends the block

    async def _find_service(self, exchange: Exchange, has_room: Callable[[], bool]) -> GatewaySpec | None:
        routes, request = self._routes, exchange.request
        if routes.models and self._answer_listing(exchange):
            return None
        if (spec := routes.find_by_path(exchange.path)) is not None:
            return spec
        if routes.models and cors.is_preflight(request):
            self._promise(exchange)
            return None
        if routes.models and (request.body_exists or request.method == hdrs.METH_POST):
            if not has_room():
                raise refuse_without_descriptor()
            return await self._route_by_model(exchange)
        return self._take_rest(HTTPStatus.NOT_FOUND, "path_not_found", "no service has this path")

    async def _route_by_model(self, exchange: Exchange) -> GatewaySpec:
        self.searching.add(exchange)
        try:
            await exchange.receive()
            model = await self._find_model(exchange)
        except ValueError as error:
            text = f"no model can be read from the body: {make_printable(str(error))}"
            return self._take_rest(HTTPStatus.BAD_REQUEST, "malformed_body", text)
        finally:
            self.searching.remove(exchange)
        if not model:
            return self._take_rest(HTTPStatus.BAD_REQUEST, "missing_model", "the body has no field `model`")
        if model not in self._routes.models:
            raise self._refuse_model(model)
        return self._routes.models[model]

    def _take_rest(self, status: HTTPStatus, code: str, text: str) -> GatewaySpec:
        if self._routes.rest is None:
            raise self._refuse(status, code, text)
        return self._routes.rest

    def _refuse_model(self, model: str) -> Refusal:
        """The service that takes the rest would answer with its own model, whatever the name."""
        return self._refuse(HTTPStatus.NOT_FOUND, "model_not_found", f"there is no model `{make_printable(model)}`")

    def _refuse(self, status: HTTPStatus, code: str, text: str) -> Refusal:
        return Refusal(status, code, f"{text}; {self._routes.describe()}", text)

    def _answer_listing(self, exchange: Exchange) -> bool:
        """Answer as OpenAI does, with all models or with one. Return False for any other request."""
        request, models = exchange.request, self._routes.models
        if not f"{exchange.path}/".startswith(f"{MODELS_PATH}/"):
            return False
        name = unquote(exchange.path.removeprefix(MODELS_PATH)[1:])
        if name and name not in models:
            if request.method != hdrs.METH_GET or self._routes.find_by_path(exchange.path):
                return False
            raise self._refuse_model(name)
        if cors.is_preflight(request):
            self._promise(exchange)
        elif request.method in {hdrs.METH_GET, hdrs.METH_HEAD}:
            listed = [{"id": each, "object": "model", "created": 0, "owned_by": headers.NAME} for each in models]
            document = listed[list(models).index(name)] if name else {"object": "list", "data": listed}
            exchange.answer(make_json(request, HTTPStatus.OK, document))
        return exchange.response is not None

    def _promise(self, exchange: Exchange) -> None:
        """A preflight names no model. The member that gets its request is asked then."""
        if (response := exchange.shared.promises.make(exchange.request)) is None:
            raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "no_room", "the gateway has allowed too many preflights")
        exchange.answer(response)
