"""Writes src/overrides/envoy.binpb: the names, numbers and types of the fields of Envoy's listeners and clusters.

They are those of Envoy's API (Apache-2.0), as in `pip install xds-protos==1.85.0`.
"""

from importlib import import_module
from pathlib import Path
from typing import Any

ROOTS = [
    "envoy.config.cluster.v3.cluster",
    "envoy.config.listener.v3.listener",
    "envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager",
    "envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy",
    "envoy.extensions.transport_sockets.tls.v3.tls",
    "envoy.extensions.upstreams.http.v3.http_protocol_options",
    "xds.type.v3.typed_struct",
]


def strip(node: Any) -> None:
    """Removes the options that do not affect the encoding."""
    for field, value in node.ListFields():
        if field.name == "options":
            if not getattr(value, "map_entry", False) and not getattr(value, "allow_alias", False):
                node.ClearField("options")
        elif field.message_type:
            for child in value:
                strip(child)


def add(file: Any, files: Any) -> None:
    if any(known.name == file.name for known in files):
        return
    needed = [other for other in file.dependencies if "annotations/" not in other.name and "validate/" not in other.name]
    for other in needed:
        add(other, files)
    copy = files.add()
    file.CopyToProto(copy)
    copy.dependency[:] = [other.name for other in needed]
    copy.public_dependency[:] = [at for at, other in enumerate(needed) if other in file.public_dependencies]
    strip(copy)


def main() -> None:
    result = import_module("google.protobuf.descriptor_pb2").FileDescriptorSet()
    for root in ROOTS:
        add(import_module(f"{root}_pb2").DESCRIPTOR, result.file)
    (Path(__file__).parent / "src/overrides/envoy.binpb").write_bytes(result.SerializeToString())


if __name__ == "__main__":
    main()
