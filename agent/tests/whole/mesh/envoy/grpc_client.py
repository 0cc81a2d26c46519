"""For each line `TARGET COUNT`, makes that many calls, and prints how often each response or status occurred."""

import json
import sys
from collections import Counter
from functools import cache
from importlib import import_module
from typing import Any

grpc = import_module("grpc")


@cache
def channel(target: str) -> Any:
    return grpc.insecure_channel(target)


def call(target: str) -> str:
    try:
        return str(channel(target).unary_unary("/test.Test/Name")(b"", timeout=30).decode())
    except grpc.RpcError as error:
        print(error.details(), file=sys.stderr)
        return str(error.code().name)


for line in sys.stdin:
    name, count = line.split()
    print(json.dumps(Counter(call(name) for _ in range(int(count)))), flush=True)
