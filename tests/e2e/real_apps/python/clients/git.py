"""The git command. Each push starts a branch with no history, so any cloud's repository accepts it."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from clients import TIMEOUT, Kind, User, expect
from records import OPERATION_HEADER

SETTINGS = [
    "user.name=Developer",
    "user.email=developer@example.org",
    "core.compression=0",
    "http.lowSpeedLimit=1",
    f"http.lowSpeedTime={TIMEOUT}",
]


def git(directory: Path, *words: str, operation: str = "") -> str:
    settings = [*SETTINGS, f"http.extraHeader={OPERATION_HEADER}: {operation}"]
    flags = [word for setting in settings for word in ("-c", setting)]
    result = subprocess.run(["git", *flags, *words], cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise RuntimeError(result.stderr[-300:])
    return result.stdout


def url(user: User) -> str:
    return f"http://{user.address}/project.git"


@contextmanager
def repository(user: User, size: int) -> Iterator[Path]:
    """A repository whose one commit has a file of `size` random bytes."""
    with TemporaryDirectory(dir=user.records.parent) as name:
        directory = Path(name)
        (directory / "file").write_bytes(os.urandom(size))
        git(directory, "init")
        git(directory, "add", "file")
        git(directory, "commit", "--message=Add a file")
        yield directory


def push(user: User, directory: Path, prefix: str) -> str:
    with user.operation(Kind.WRITE) as operation:
        branch = f"{prefix}-{operation}"
        git(directory, "push", url(user), f"HEAD:refs/heads/{branch}", operation=operation)
    return branch


def small_pushes(user: User) -> None:
    with repository(user, 1000) as directory:
        while True:
            push(user, directory, "small")
            time.sleep(2)


def large_push_and_clone(user: User) -> None:
    with repository(user, 20_000_000) as directory:
        branch = push(user, directory, "large")
        with user.operation(Kind.WRITE) as operation:
            git(directory, "clone", "--single-branch", f"--branch={branch}", url(user), "copy", operation=operation)
            expect(git(directory / "copy", "rev-parse", "HEAD"), git(directory, "rev-parse", "HEAD"))


def push_with_slow_hook(user: User) -> None:
    with repository(user, 1000) as directory:
        push(user, directory, "slow")
