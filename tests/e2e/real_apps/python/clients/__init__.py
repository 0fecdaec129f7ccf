"""Each application's own client library, with its retries turned off so that every failure is seen.

A client is a function that takes a `User`. It does all its requests inside `User.operation`.
"""

import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum, auto
from pathlib import Path

from records import append

# The longest that a client waits for an answer that should come at once.
TIMEOUT = 20
# A transfer or call of this many seconds outlasts the proxies' default wait for response headers.
OVER_A_MINUTE = 65


class Kind(StrEnum):
    """See `Kind` in `records.rs`."""

    READ = auto()
    WRITE = auto()
    SESSION = auto()
    LISTEN = auto()


class OperationError(Exception):
    """Ends a client whose operation failed. The failure is recorded already."""


@dataclass(frozen=True)
class User:
    name: str
    # The host and port of the application's listener on one proxy.
    address: str
    records: Path

    @contextmanager
    def operation(self, kind: Kind) -> Iterator[str]:
        """Yields a new ID for the requests in the block, and records whether the block succeeded."""
        identifier = uuid.uuid4().hex
        record = {"id": identifier, "user": self.name, "kind": kind, "began_ns": now_ns()}
        try:
            yield identifier
        except Exception as error:
            append(self.records, record | {"ended_ns": now_ns(), "error": f"{type(error).__name__}: {error}"})
            raise OperationError from error
        append(self.records, record | {"ended_ns": now_ns()})


def now_ns() -> int:
    """The harness's clock."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise ValueError(f"got {found!r:.200}, expected {wanted!r:.200}")
