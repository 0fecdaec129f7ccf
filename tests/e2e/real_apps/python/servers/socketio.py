"""A socket.io server with its default transports and heartbeats."""

import socketio

from records import record_arrival

server = socketio.AsyncServer(async_mode="asgi")
application = socketio.ASGIApp(server, static_files={"/healthz": __file__})


@server.event
async def connect(_session: str, _environ: dict[str, object], auth: dict[str, str]) -> None:
    record_arrival(auth["operation"], "GET connect")


@server.event
async def order(_session: str, operation: str) -> str:
    record_arrival(operation, "POST order")
    return operation
