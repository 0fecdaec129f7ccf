"""grpcio clients. Every call has a deadline."""

import os
import time
from collections.abc import Iterator

import grpc

from clients import OVER_A_MINUTE, TIMEOUT, Kind, User, expect
from records import OPERATION_HEADER


def work(channel: grpc.Channel, operation: str, seconds: int, deadline: int) -> grpc.StatusCode:
    call = channel.unary_unary("/shop.Orders/Work")
    return call.future(b"%d" % seconds, timeout=deadline, metadata=[(OPERATION_HEADER, operation)]).code()


def watch(user: User, seconds: int) -> None:
    with grpc.insecure_channel(user.address) as channel, user.operation(Kind.WRITE) as operation:
        call = channel.unary_stream("/shop.Orders/Watch")
        ticks = call(b"%d" % seconds, timeout=seconds + TIMEOUT, metadata=[(OPERATION_HEADER, operation)])
        expect(len(list(ticks)), seconds)


def quick_calls(user: User) -> None:
    with grpc.insecure_channel(user.address) as channel:
        while True:
            with user.operation(Kind.WRITE) as operation:
                expect(work(channel, operation, 0, TIMEOUT), grpc.StatusCode.OK)
            time.sleep(0.5)


def long_call(user: User) -> None:
    with grpc.insecure_channel(user.address) as channel, user.operation(Kind.WRITE) as operation:
        expect(work(channel, operation, OVER_A_MINUTE, OVER_A_MINUTE + TIMEOUT), grpc.StatusCode.OK)


def missed_deadline(user: User) -> None:
    """The status must not be UNAVAILABLE, which invites a retry."""
    with grpc.insecure_channel(user.address) as channel, user.operation(Kind.WRITE) as operation:
        expect(work(channel, operation, 20, 10), grpc.StatusCode.DEADLINE_EXCEEDED)


def short_stream(user: User) -> None:
    watch(user, 3)


def long_stream(user: User) -> None:
    watch(user, OVER_A_MINUTE)


def two_way_stream(user: User) -> None:
    messages = [os.urandom(100_000) for _ in range(20)]

    def one_each_second() -> Iterator[bytes]:
        for message in messages:
            yield message
            time.sleep(1)

    with grpc.insecure_channel(user.address) as channel, user.operation(Kind.WRITE) as operation:
        call = channel.stream_stream("/shop.Orders/Echo")
        echoes = call(one_each_second(), timeout=len(messages) + TIMEOUT, metadata=[(OPERATION_HEADER, operation)])
        expect(list(echoes), messages)
