"""What the services of the market share."""

import http.client
import os
from collections.abc import Callable, Iterable
from contextlib import closing
from http import HTTPStatus
from typing import Any

# Seconds for which a service waits for another one, unless it has a bug.
TIMEOUT = 1.0

Answer = tuple[int, str]
Handler = Callable[[str], Answer]


def fixed(bug: str) -> bool:
    return not {bug, "all"}.isdisjoint(os.environ["FIX"].split())


def ask(service: str, path: str, method: str = "GET", timeout: float | None = TIMEOUT) -> str:
    """Raises OSError unless the service answers with success."""
    with closing(http.client.HTTPConnection(service, 8000, timeout=timeout)) as connection:
        try:
            connection.request(method, path)
            response = connection.getresponse()
            text = response.read().decode().strip()
        except http.client.HTTPException as error:
            raise ConnectionError(f"{service} has broken off its answer") from error
    if response.status >= HTTPStatus.BAD_REQUEST:
        raise OSError(f"{service} answered {response.status}")
    return text


def serve(routes: dict[str, Handler]) -> Callable[[dict[str, Any], Any], Iterable[bytes]]:
    """A WSGI application for routes such as `GET /price`. A handler gets the query."""
    routes = {"GET /health": lambda _query: (200, "well"), **routes}

    def application(request: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        route = f"{request['REQUEST_METHOD']} {request['PATH_INFO']}"
        try:
            status, text = routes[route](request["QUERY_STRING"])
        except Exception as error:  # noqa: BLE001 - each failure of a handler is an answer
            print(f"{route}: {error!r}")
            status, text = 500, "failed"
        start_response(f"{status} {HTTPStatus(status).phrase}", [("Content-Type", "text/plain")])
        return [f"{text}\n".encode()]

    return application
