"""Splits and moves of real machines, as their clients see them."""

from pathlib import Path

PROGRAMS = Path(__file__).resolve().with_name("programs")

# The flags of every node.
FLAGS = ["--front-threads", "2"]
