"""socket.io clients. Each is held to one transport, because a refused upgrade would silently fall back to polling."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import socketio

from clients import TIMEOUT, Kind, User, expect

# Longer than the 25 s after which the server sends its first heartbeat.
IDLE_SECONDS = 30


@contextmanager
def connected(user: User, transport: str) -> Iterator[socketio.Client]:
    client = socketio.Client(reconnection=False, handle_sigint=False, request_timeout=TIMEOUT)
    with user.operation(Kind.SESSION) as operation:
        auth = {"operation": operation}
        client.connect(f"http://{user.address}", auth=auth, transports=[transport], wait_timeout=TIMEOUT)
    try:
        yield client
    finally:
        # A polite disconnect would wait for a server that may be gone.
        client.eio.disconnect(abort=True)


def order(user: User, client: socketio.Client) -> None:
    with user.operation(Kind.SESSION) as operation:
        expect(client.call("order", operation, timeout=TIMEOUT), operation)


def visit(user: User, transport: str) -> None:
    """Leaves after ten orders. A connection that began in a healthy standby would otherwise rightly stay there."""
    with connected(user, transport) as client:
        for _ in range(10):
            order(user, client)
            time.sleep(1)


def order_after_idling(user: User, transport: str) -> None:
    with connected(user, transport) as client:
        time.sleep(IDLE_SECONDS)
        order(user, client)


def polling(user: User) -> None:
    visit(user, "polling")


def websocket(user: User) -> None:
    visit(user, "websocket")


def idle_polling(user: User) -> None:
    order_after_idling(user, "polling")


def idle_websocket(user: User) -> None:
    order_after_idling(user, "websocket")
