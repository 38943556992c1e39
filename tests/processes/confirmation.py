"""Runs a command at a terminal, types ANSWER, and prints the output and the exit code. Usage: confirmation.py ANSWER COMMAND..."""

import errno
import os
import pty
import subprocess
import sys

answer, *command = sys.argv[1:]
ours, theirs = pty.openpty()
process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env={})
os.close(theirs)
os.write(ours, f"{answer}\n".encode())
output = b""
try:
    while chunk := os.read(ours, 4096):
        output += chunk
except OSError as error:
    # Linux reports a closed terminal as an I/O error.
    if error.errno != errno.EIO:
        raise
print(f"{output.decode()}exit code {process.wait()}")
