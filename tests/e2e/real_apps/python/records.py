"""Writes the records that `records.rs` reads."""

import json
import os
from pathlib import Path

# Tells a server which operation of a client a request belongs to.
OPERATION_HEADER = "x-operation"


def append(path: Path, record: dict[str, object]) -> None:
    """Appends one line with one write, so that threads and processes can share the file."""
    with path.open("ab", buffering=0) as file:
        file.write(json.dumps(record).encode() + b"\n")


def data_dir() -> Path:
    """The directory of this server in this cloud."""
    return Path(os.environ["DATA_DIR"])


def record_arrival(operation: str | None, request: str) -> None:
    """Records a request before it is handled. Health checks belong to no operation, and are left out.

    `request` starts with the HTTP method, and differs between the requests of one operation.
    """
    if operation:
        append(data_dir() / "arrivals.jsonl", {"operation": operation, "request": request})
