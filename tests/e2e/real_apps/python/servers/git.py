"""Hosts the CGI program `git http-backend` in a WSGI server. Run as a module, it creates the repository."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from http.client import parse_headers
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

from records import data_dir, record_arrival


def application(environ: WSGIEnvironment, start_response: StartResponse) -> Iterator[bytes]:
    if environ["PATH_INFO"] == "/healthz":
        start_response("200 OK", [])
        return
    # One command posts to the same path several times, with bodies of different lengths.
    request = f"{environ['REQUEST_METHOD']} {environ['PATH_INFO']} {environ.get('CONTENT_LENGTH', 'chunked')}"
    record_arrival(environ.get("HTTP_X_OPERATION"), request)

    variables = {name: value for name, value in environ.items() if isinstance(value, str)}
    variables |= {"GIT_PROJECT_ROOT": str(data_dir()), "GIT_HTTP_EXPORT_ALL": "1", "REMOTE_USER": "developer"}
    command = ["git", "http-backend"]
    with subprocess.Popen(command, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as git:
        shutil.copyfileobj(environ["wsgi.input"], git.stdin)
        git.stdin.close()
        headers = dict(parse_headers(git.stdout))
        status = headers.pop("Status", "200 OK")
        start_response(status, list(headers.items()))
        yield from iter(git.stdout.read1, b"")


if __name__ == "__main__":
    repository = data_dir() / "project.git"
    hooks = Path(__file__).parent.parent / "hooks"
    subprocess.run(["git", "init", "--quiet", "--bare", repository], check=True)
    subprocess.run(["git", "-C", repository, "config", "core.hooksPath", hooks], check=True)
