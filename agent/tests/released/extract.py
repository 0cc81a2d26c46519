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

FIELDS = ("get", "dig", "put", "port", "body", "answer", "holds", "sha256", "index", "status")
# The reads that a client agent answers from its own records.
LOCAL = ("/v1/agent/self", "/v1/agent/services", "/v1/agent/checks")
# The whole clusters, and their archives in the recording.
CLUSTERS = {
    "finished": "finished.tar.gz",
    "groups": "groups.tar.gz",
    "held": "held.tar.gz",
    "merged": "merged.tar.gz",
    "paxos": "paxos-killed.tar.gz",
    "secure": "secure.tar.gz",
    "shared": "shared.tar.gz",
}


def write_reads(path: Path, reads: list[dict[str, Any]], fields: tuple[str, ...] = FIELDS) -> None:
    # Of the writes, only those at the shared port show what no read does.
    chosen = [{key: read[key] for key in fields if key in read} for read in reads if read.keys() & {"get", "dig", "port"}]
    path.write_text("".join(json.dumps(read, separators=(",", ":")) + "\n" for read in chosen))


def copy_files(source: Path, target: Path, prefixes: tuple[str, ...]) -> None:
    with tarfile.open(source) as cluster, gzip.GzipFile(target, "wb", mtime=0) as file, tarfile.open(fileobj=file, mode="w") as copy:
        for member in cluster:
            if member.name.startswith(prefixes):
                content = cluster.extractfile(member)
                # Python reads sparse files, but cannot write them.
                if member.isfile():
                    member.type = tarfile.REGTYPE
                copy.addfile(member, content)


def copy_cluster(recording: Path, data: dict[str, Any], target: Path) -> None:
    # No agent reads the operator's files, which include the key of the CA.
    copy_files(recording / data["archive"], target.with_suffix(".tar.gz"), ("client", "server", "secure/client", "secure/server"))
    target.with_suffix(".json").write_text(json.dumps(data["agents"], indent=2) + "\n")
    reads = [{"token": data.get("token", "")} | read for read in data["reads"] if not read.get("once")]
    for read in reads:
        # An agent publishes these anew at each start.
        if read.get("get", "").startswith("/v1/catalog/node/"):
            for key in ("lictor-hostname", "lictor-version"):
                (read["answer"]["Node"]["Meta"] or {}).pop(key, None)
    write_reads(target.with_suffix(".jsonl"), reads, ("at", "token", *FIELDS))


def main(recording: Path, target: Path) -> None:
    expected = json.loads((recording / "expected.json").read_text())
    sets = {data.get("name") or data.get("archive") or data["file"]: data for data in expected["sets"]}
    reads = {name: data["reads"] for name, data in sets.items()}
    # The data of a release is never replaced.
    target.mkdir()
    shutil.copyfile(recording / "single.tar.gz", target / "server.tar.gz")
    write_reads(target / "server.jsonl", reads["single.tar.gz"])
    shutil.copyfile(recording / "backup.snap", target / "backup.snap")
    write_reads(target / "backup.jsonl", reads["backup.snap"])
    copy_files(recording / "stopped.tar.gz", target / "client.tar.gz", ("client1",))
    local = [read for read in reads["stopped.tar.gz"] if read["at"] == "client1" and read.get("get") in LOCAL]
    checks = next(read["answer"] for read in local if read["get"] == "/v1/agent/checks")
    # This check requests a route that needs servers.
    del checks["service:web-1:1"]["Status"]
    write_reads(target / "client.jsonl", local + reads.get("parts", []))
    for name, archive in CLUSTERS.items():
        copy_cluster(recording, sets[archive], target / name)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(__file__).parent / sys.argv[2])
