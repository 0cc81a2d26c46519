"""Copies what the tests open from the full recording of a release.

Usage: extract.py RECORDING COMMIT
"""

import gzip
import json
import shutil
import sys
import tarfile
from pathlib import Path
from typing import Any

FIELDS = ("get", "dig", "answer", "holds", "sha256", "index")
# The reads that a client agent answers from its own records.
LOCAL = ("/v1/agent/self", "/v1/agent/services", "/v1/agent/checks")


def write_reads(path: Path, reads: list[dict[str, Any]]) -> None:
    chosen = [{key: read[key] for key in FIELDS if key in read} for read in reads if "get" in read or "dig" in read]
    path.write_text("".join(json.dumps(read, separators=(",", ":")) + "\n" for read in chosen))


def copy_client(source: Path, target: Path) -> None:
    with tarfile.open(source) as cluster, gzip.GzipFile(target, "wb", mtime=0) as file, tarfile.open(fileobj=file, mode="w") as client:
        for member in cluster:
            if member.name.startswith("client1"):
                content = cluster.extractfile(member)
                # Python reads sparse files, but cannot write them.
                if member.isfile():
                    member.type = tarfile.REGTYPE
                client.addfile(member, content)


def main(recording: Path, target: Path) -> None:
    sets = json.loads((recording / "expected.json").read_text())["sets"]
    reads = {data.get("name") or data.get("archive") or data["file"]: data["reads"] for data in sets}
    # The data of a release is never replaced.
    target.mkdir()
    shutil.copyfile(recording / "single.tar.gz", target / "server.tar.gz")
    write_reads(target / "server.jsonl", reads["single.tar.gz"])
    shutil.copyfile(recording / "backup.snap", target / "backup.snap")
    write_reads(target / "backup.jsonl", reads["backup.snap"])
    copy_client(recording / "stopped.tar.gz", target / "client.tar.gz")
    local = [read for read in reads["stopped.tar.gz"] if read["at"] == "client1" and read.get("get") in LOCAL]
    checks = next(read["answer"] for read in local if read["get"] == "/v1/agent/checks")
    # This check requests a route that needs servers.
    del checks["service:web-1:1"]["Status"]
    write_reads(target / "client.jsonl", local + reads.get("parts", []))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(__file__).parent / sys.argv[2])
