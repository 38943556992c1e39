"""Types into `quorate shell` at a terminal. Usage: terminal.py BINARY ADDR HOME."""

import os
import pty
import subprocess
import sys

UP, TAB, END = "\x1b[A", "\t", "\x04"
PASTE, PASTED = "\x1b[200~", "\x1b[201~"


def converse(*steps: tuple[str, str]) -> None:
    """Types the first text of each step at a prompt, and waits for the second."""
    binary, addr, home = sys.argv[1:]
    ours, theirs = pty.openpty()
    command = [binary, "shell", "--addr", addr]
    shell = subprocess.Popen(command, stdin=theirs, stdout=theirs, env={"HOME": home, "TERM": "xterm"})
    os.close(theirs)
    unread = b""

    def expect(text: str) -> None:
        nonlocal unread
        while text.encode() not in unread:
            unread += os.read(ours, 4096)
        unread = unread.partition(text.encode())[2]

    for typed, shown in steps:
        expect(f"{addr}> ")
        os.write(ours, typed.encode())
        expect(shown)
    expect(f"{addr}> ")
    os.write(ours, END.encode())
    assert shell.wait() == 0


converse(("incrby n 5\r", "(integer) 5"), ("auth me hunter2\r", "(error) WRONGPASS"))
converse((f"{UP}\r", "(integer) 10"), (f"strl{TAB}n\r", "(integer) 2"))
converse((f"{PASTE}del other\nget n\nauth me hunter2{PASTED}\r", '"10"'))
