"""Compares the cost of every data command and interface with that of a durable peer. bench/README.md describes the method."""
