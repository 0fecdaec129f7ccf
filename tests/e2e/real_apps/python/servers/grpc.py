"""A grpcio server with the standard health service. Its messages are plain bytes, so no code is generated."""

import signal
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
from grpc_health.v1 import health, health_pb2_grpc

from records import OPERATION_HEADER, record_arrival

GRACE_SECONDS = 30


def record(context: grpc.ServicerContext) -> None:
    record_arrival(dict(context.invocation_metadata()).get(OPERATION_HEADER), "POST call")


def work(seconds: bytes, context: grpc.ServicerContext) -> bytes:
    record(context)
    time.sleep(float(seconds))
    return b"done"


def watch(seconds: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    record(context)
    for _ in range(int(seconds)):
        yield b"tick"
        time.sleep(1)


def echo(messages: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
    record(context)
    yield from messages


def serve(address: str) -> None:
    methods = {
        "Work": grpc.unary_unary_rpc_method_handler(work),
        "Watch": grpc.unary_stream_rpc_method_handler(watch),
        "Echo": grpc.stream_stream_rpc_method_handler(echo),
    }
    server = grpc.server(ThreadPoolExecutor(32), [grpc.method_handlers_generic_handler("shop.Orders", methods)])
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    server.add_insecure_port(address)
    server.start()
    signal.signal(signal.SIGTERM, lambda *_: server.stop(GRACE_SECONDS))
    server.wait_for_termination()


if __name__ == "__main__":
    serve(sys.argv[1])
