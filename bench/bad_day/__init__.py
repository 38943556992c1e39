"""Measures what a busy client or a slow machine does to a well-behaved application. bench/README.md describes the method."""

HOST = "127.0.0.1"
PASSWORD = "password"
KB = 1000
MB = 1000**2
MIB = 2**20
