"""What the Python suites share: nodes, clusters, ports, polling, clients and network isolation.

`node.py` is the only module that starts nodes. A suite imports this package, and never another suite.
The package uses only Python's standard library, because some suites run under the system's interpreter."""

import os
from pathlib import Path

# The directory from which this package is imported.
TESTS = Path(__file__).resolve().parents[1]

# No suite may reach the cluster in the developer's saved connection.
os.environ["QUORATE_CONNECTION"] = "off"
