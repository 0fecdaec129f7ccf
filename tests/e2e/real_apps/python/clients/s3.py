"""boto3, which signs its requests. An object's key is its operation's ID, which the server's log then shows."""

import functools
import hashlib
import io
import os
import threading
import time

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.client import BaseClient
from botocore.config import Config

from clients import TIMEOUT, Kind, User, expect

BUCKET = "files"
BYTES_PER_SECOND = 800_000

# Clients are safe to share between threads, but creating them is not.
creating = threading.Lock()


@functools.cache
def connect(user: User) -> BaseClient:
    config = Config(retries={"total_max_attempts": 1}, connect_timeout=TIMEOUT, read_timeout=TIMEOUT)
    with creating:
        return boto3.client(
            "s3",
            endpoint_url=f"http://{user.address}",
            region_name="us-east-1",
            aws_access_key_id="test",
            aws_secret_access_key="test",
            config=config,
        )


def small_object(user: User) -> None:
    s3 = connect(user)
    content = os.urandom(5000)
    with user.operation(Kind.WRITE) as key:
        s3.put_object(Bucket=BUCKET, Key=key, Body=content)
        expect(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), content)


def slow_download(user: User) -> None:
    """Stores 24 MB, and takes 30 s to read them."""
    s3 = connect(user)
    content = os.urandom(24_000_000)
    with user.operation(Kind.WRITE) as key:
        s3.put_object(Bucket=BUCKET, Key=key, Body=content)
        received = hashlib.sha256()
        for chunk in s3.get_object(Bucket=BUCKET, Key=key)["Body"].iter_chunks(BYTES_PER_SECOND // 10):
            received.update(chunk)
            time.sleep(0.1)
        expect(received.hexdigest(), hashlib.sha256(content).hexdigest())


def slow_multipart_upload(user: User) -> None:
    """Takes 20 s to send two parts at once."""
    s3 = connect(user)
    content = os.urandom(16_000_000)
    with user.operation(Kind.WRITE) as key:
        s3.upload_fileobj(io.BytesIO(content), BUCKET, key, Config=TransferConfig(max_bandwidth=BYTES_PER_SECOND))
        expect(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), content)
