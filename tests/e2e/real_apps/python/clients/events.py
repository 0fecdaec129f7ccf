"""Listeners for server-sent events and on a plain WebSocket. Neither has a heartbeat of its own."""

from collections.abc import Iterator
from contextlib import closing

import httpx
import websocket
from httpx_sse import connect_sse

from clients import OVER_A_MINUTE, TIMEOUT, Kind, User, expect
from records import OPERATION_HEADER

# Longer than any test, so only a proxy can end this silence.
ENDLESS_PAUSE = 3600


def from_stream(user: User, operation: str, count: int, pause: float) -> Iterator[int]:
    url = f"http://{user.address}/stream?count={count}&pause={pause}"
    with (
        httpx.Client(timeout=pause + TIMEOUT, headers={OPERATION_HEADER: operation}) as client,
        connect_sse(client, "GET", url) as source,
    ):
        source.response.raise_for_status()
        for event in source.iter_sse():
            yield int(event.data)


def from_socket(user: User, operation: str, count: int, pause: float) -> Iterator[int]:
    url = f"ws://{user.address}/socket?count={count}&pause={pause}"
    header = {OPERATION_HEADER: operation}
    with closing(websocket.create_connection(url, timeout=pause + TIMEOUT, header=header)) as socket:
        while message := socket.recv():
            yield int(message)


def read_stream(user: User, count: int, pause: float) -> None:
    with user.operation(Kind.SESSION) as operation:
        expect(list(from_stream(user, operation, count, pause)), list(range(count)))


def short_stream(user: User) -> None:
    read_stream(user, 6, 0.5)


def long_stream(user: User) -> None:
    read_stream(user, 2 * OVER_A_MINUTE, 0.5)


def stream_with_a_pause(user: User) -> None:
    read_stream(user, 2, 30)


def socket_with_pauses(user: User) -> None:
    with user.operation(Kind.SESSION) as operation:
        expect(list(from_socket(user, operation, 3, OVER_A_MINUTE / 2)), [0, 1, 2])


def silent_stream(user: User) -> None:
    with user.operation(Kind.SESSION) as operation:
        numbers = from_stream(user, operation, 2, ENDLESS_PAUSE)
        next(numbers)
    with user.operation(Kind.LISTEN):
        next(numbers)


def silent_socket(user: User) -> None:
    with user.operation(Kind.SESSION) as operation:
        numbers = from_socket(user, operation, 2, ENDLESS_PAUSE)
        next(numbers)
    with user.operation(Kind.LISTEN):
        next(numbers)
