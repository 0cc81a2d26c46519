#!/usr/bin/env python3
"""The programs of the guide, and their load. The name by which this file is called selects one.

All calls are POST requests, which a sidecar never repeats once it has sent them.
"""

import sys
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def call_upstream() -> tuple[int, str]:
    connection = HTTPConnection("127.0.0.1", 9000, timeout=30)
    try:
        connection.request("POST", "/")
        response = connection.getresponse()
        return response.status, response.read().decode().strip()
    except (OSError, HTTPException) as error:
        return 500, repr(error)
    finally:
        connection.close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, status: int, text: str) -> None:
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        pass


class Api(Handler):
    def do_POST(self) -> None:
        self.respond(200, "proxied" if self.client_address[0] == "127.0.0.1" else "plain")


class Web(Handler):
    def do_POST(self) -> None:
        self.respond(*call_upstream())


def main() -> None:
    match Path(sys.argv[0]).name:
        case "api":
            host, port = sys.argv[2].split(":")
            ThreadingHTTPServer((host, int(port)), Api).serve_forever()
        case "web":
            ThreadingHTTPServer(("0.0.0.0", 8080), Web).serve_forever()
        case _:
            while not Path("stop").exists():
                status, text = call_upstream()
                sys.stdout.write(f"{status} {text}\n")
                sys.stdout.flush()
                time.sleep(0.01)


if __name__ == "__main__":
    main()
