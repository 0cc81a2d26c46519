"""Usage: client.py LIBRARY TARGET. Prints each response until the file `stop` exists, and exits at the first failure."""

import asyncio
import sys
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import grpc
import httpx
import requests


async def with_urllib(url: str) -> AsyncIterator[bytes]:
    while True:
        with urllib.request.urlopen(url) as response:  # noqa: ASYNC210 (nothing else runs)
            yield response.read()


async def with_requests(url: str) -> AsyncIterator[bytes]:
    with requests.Session() as session:
        while True:
            response = session.get(url)
            response.raise_for_status()
            yield response.content


async def with_httpx(url: str) -> AsyncIterator[bytes]:
    with httpx.Client(timeout=None) as client:
        while True:
            yield client.get(url).raise_for_status().content


async def with_aiohttp(url: str) -> AsyncIterator[bytes]:
    async with aiohttp.ClientSession(trust_env=True) as session:
        while True:
            async with session.get(url, raise_for_status=True) as response:
                yield await response.read()


async def with_grpc(target: str) -> AsyncIterator[bytes]:
    with grpc.insecure_channel(target) as channel:
        while True:
            yield channel.unary_unary("/test.Instance/Name")(b"")


async def main(library: str, target: str) -> None:
    async for body in globals()[f"with_{library}"](target):
        print(body.decode().strip(), flush=True)
        if Path("stop").exists():
            return
        await asyncio.sleep(0.1)


asyncio.run(main(*sys.argv[1:]))
