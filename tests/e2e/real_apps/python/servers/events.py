"""Starlette sends `count` numbers, `pause` seconds apart, as server-sent events or over a WebSocket."""

import asyncio
from collections.abc import AsyncIterator

from sse_starlette import EventSourceResponse
from starlette.applications import Starlette
from starlette.requests import HTTPConnection, Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket

from records import OPERATION_HEADER, record_arrival


async def numbers(connection: HTTPConnection) -> AsyncIterator[str]:
    record_arrival(connection.headers.get(OPERATION_HEADER), f"GET {connection.url.path}")
    yield "0"
    for number in range(1, int(connection.query_params["count"])):
        await asyncio.sleep(float(connection.query_params["pause"]))
        yield str(number)


async def health(_request: Request) -> Response:
    return PlainTextResponse("ok")


async def stream(request: Request) -> Response:
    # Without pings, a pause is real silence.
    return EventSourceResponse(numbers(request), ping=0)


async def socket(websocket: WebSocket) -> None:
    await websocket.accept()
    async for number in numbers(websocket):
        await websocket.send_text(number)
    await websocket.close()


application = Starlette(routes=[Route("/healthz", health), Route("/stream", stream), WebSocketRoute("/socket", socket)])
