"""Tests shard splits and moves on real nodes from the clients' point of view."""

from pathlib import Path

PROGRAMS = Path(__file__).resolve().with_name("programs")

# The flags of every node.
FLAGS = ["--front-threads", "2"]
