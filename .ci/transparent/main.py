"""Runs the parts of .ci/transparent/run, which has made the namespaces."""

import os
import sys

import acceptance
import machine
import scale
from harness import kill, processes
from mesh import Mesh

ACCEPTANCE = [machine.test, acceptance.test]
PARTS = {"acceptance": ACCEPTANCE, "scale": [scale.measure], "all": [*ACCEPTANCE, scale.measure]}

if not os.environ.get("ISOLATED") or sys.argv[-1] not in PARTS:
    sys.exit("usage: .ci/transparent/run BINARY [acceptance | scale]")
mesh = Mesh()
try:
    for part in PARTS[sys.argv[-1]]:
        part(mesh)
finally:
    kill(*processes)
