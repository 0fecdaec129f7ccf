"""Runs clients side by side. A failed operation is recorded, and any other exception ends the process with status 1."""

import argparse
import importlib
import os
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from clients import OperationError, User

RECONNECT_PAUSE = 0.5


def run(client: Callable[[User], None], user: User, repeat: bool) -> None:
    while True:
        with suppress(OperationError):
            client(user)
        if not repeat:
            return
        time.sleep(RECONNECT_PAUSE)


def crash(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=Path, required=True)
    parser.add_argument("--repeat", action="store_true", help="start each client again when it ends")
    parser.add_argument("users", nargs="+", metavar="PROXY/MODULE.FUNCTION=HOST:PORT")
    options = parser.parse_args()

    threads = []
    for argument in options.users:
        name, address = argument.split("=")
        module, function = name.split("/")[1].split(".")
        client = getattr(importlib.import_module(f"clients.{module}"), function)
        user = User(name, address, options.records)
        threads.append(threading.Thread(target=run, args=(client, user, options.repeat)))
    threading.excepthook = crash
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


main()
