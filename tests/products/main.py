"""Runs the products, each of which has a `with_*.py` here."""

import sys
from pathlib import Path

from kit import runner

sys.exit(runner.main(Path(__file__).resolve()))
