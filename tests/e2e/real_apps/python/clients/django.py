"""Browsers of the Django project."""

import hashlib
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass

import requests
import urllib3

from clients import TIMEOUT, Kind, User, expect
from records import OPERATION_HEADER


@dataclass(frozen=True)
class SlowBody:
    """A body of known length that is sent in one piece each second."""

    data: bytes
    seconds: int

    def __len__(self) -> int:
        return len(self.data)

    def __iter__(self) -> Iterator[bytes]:
        size = len(self.data) // self.seconds + 1
        for start in range(0, len(self.data), size):
            time.sleep(1)
            yield self.data[start : start + size]


def open_page(user: User, browser: requests.Session, seconds: float) -> None:
    with user.operation(Kind.READ) as operation:
        url = f"http://{user.address}/page?seconds={seconds}"
        response = browser.get(url, headers={OPERATION_HEADER: operation}, timeout=seconds + TIMEOUT)
        expect((response.status_code, response.text), (200, "page"))


def send_file(user: User, size: int, seconds: int | None = None) -> None:
    content = os.urandom(size)
    form, content_type = urllib3.encode_multipart_formdata({"file": ("photo.jpg", content)})
    body = form if seconds is None else SlowBody(form, seconds)
    with user.operation(Kind.WRITE) as operation:
        headers = {OPERATION_HEADER: operation, "content-type": content_type}
        response = requests.post(f"http://{user.address}/upload", data=body, headers=headers, timeout=TIMEOUT)
        expect((response.status_code, response.text), (200, hashlib.sha256(content).hexdigest()))


def quick_pages(user: User) -> None:
    """About six pages of 20 ms a second."""
    with requests.Session() as browser:
        while True:
            open_page(user, browser, 0.02)
            time.sleep(0.14)


def account(user: User) -> None:
    """Signs in, with Django's CSRF check, and then needs that session twice a second."""
    with requests.Session() as browser:
        with user.operation(Kind.SESSION) as operation:
            url = f"http://{user.address}/sign-in"
            headers = {OPERATION_HEADER: operation}
            token = browser.get(url, headers=headers, timeout=TIMEOUT).text
            form = {"name": user.name, "csrfmiddlewaretoken": token}
            browser.post(url, data=form, headers=headers, timeout=TIMEOUT).raise_for_status()
        while True:
            with user.operation(Kind.SESSION) as operation:
                url = f"http://{user.address}/account"
                response = browser.get(url, headers={OPERATION_HEADER: operation}, timeout=TIMEOUT)
                expect((response.status_code, response.text), (200, user.name))
            time.sleep(0.5)


def report_of_2_s(user: User) -> None:
    with requests.Session() as browser:
        while True:
            open_page(user, browser, 2)


def page_of_3_s(user: User) -> None:
    with requests.Session() as browser:
        open_page(user, browser, 3)


def page_of_8_s(user: User) -> None:
    with requests.Session() as browser:
        open_page(user, browser, 8)


def failing_export(user: User) -> None:
    with user.operation(Kind.READ) as operation:
        response = requests.get(f"http://{user.address}/export", headers={OPERATION_HEADER: operation}, timeout=TIMEOUT)
        expect(response.status_code, 500)


def small_upload(user: User) -> None:
    send_file(user, 1000)


def large_upload(user: User) -> None:
    send_file(user, 20_000_000)


def slow_upload(user: User) -> None:
    send_file(user, 1_000_000, seconds=20)
