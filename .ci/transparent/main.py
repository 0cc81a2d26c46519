"""Runs the parts of .ci/transparent/run, which has made the namespaces."""

import os
import sys

import acceptance
import machine
import scale
from mesh import Cluster

ACCEPTANCE = [machine.test, acceptance.test]
PARTS = {"acceptance": ACCEPTANCE, "scale": [scale.measure], "all": [*ACCEPTANCE, scale.measure]}

if not os.environ.get("ISOLATED") or sys.argv[-1] not in PARTS:
    sys.exit("usage: .ci/transparent/run BINARY [acceptance | scale]")
cluster = Cluster()
try:
    for part in PARTS[sys.argv[-1]]:
        part(cluster)
finally:
    cluster.stop(*cluster.processes)
