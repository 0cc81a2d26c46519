"""Usage: server.py PROTOCOL NAME PORT. Responds to everything with NAME."""

import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from aiohttp import web

protocol, name, port = sys.argv[1:]


async def respond(request: web.Request) -> web.StreamResponse:
    websocket = web.WebSocketResponse()
    if not websocket.can_prepare(request):
        return web.Response(text=f"{name}\n")
    await websocket.prepare(request)
    async for message in websocket:
        await websocket.send_str(f"{message.data} {name}")
    return websocket


def serve_http(context: ssl.SSLContext | None = None) -> None:
    application = web.Application()
    application.router.add_get("/", respond)
    web.run_app(application, port=int(port), ssl_context=context)


def serve_https() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("tls.pem", "tls.key")
    serve_http(context)


def serve_grpc() -> None:
    method = grpc.unary_unary_rpc_method_handler(lambda *_: name.encode())
    service = grpc.method_handlers_generic_handler("test.Instance", {"Name": method})
    server = grpc.server(ThreadPoolExecutor(), [service])
    server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    server.wait_for_termination()


def serve_greeting() -> None:
    listener = socket.create_server(("", int(port)))
    while True:
        with listener.accept()[0] as connection:
            connection.sendall(f"{name}\n".encode())


globals()[f"serve_{protocol}"]()
