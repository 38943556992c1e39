"""What the checks here share: nodes as child processes on loopback, a RESP and an HTTP client, and how a
store is read whole. Nothing but Python's standard library."""

import atexit
import hashlib
import http.client
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

HERE = os.path.dirname(os.path.abspath(__file__))
FIRST, LAST = map(int, os.environ.get("RELEASED_PORTS", "25000-25999").split("-"))
PATIENCE = float(os.environ.get("RELEASED_PATIENCE", "60"))
ALONE = ["--bootstrap", "--max-memory", "1gb"]
LIVING: list[subprocess.Popen[bytes]] = []
JOBS = int(os.environ.get("RELEASED_JOBS", "4"))
RESERVATIONS: list[socket.socket] = []
Result = TypeVar("Result")

# No check may reach the cluster in the developer's saved connection.
os.environ["QUORATE_CONNECTION"] = "off"


def home():
    """A temporary folder that goes away with the program (unless RELEASED_KEEP is set)."""
    path = tempfile.mkdtemp(prefix="released-", dir=os.environ.get("RELEASED_TMP"))

    @atexit.register
    def remove():
        # A program that has failed can set the variable itself, to keep its data.
        if not os.environ.get("RELEASED_KEEP"):
            _end_children()
            shutil.rmtree(path, ignore_errors=True)

    return path


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


def port() -> int:
    """Returns a free port. An abstract Unix socket reserves it against other threads and scripts until this script exits."""
    for number in range(FIRST, LAST + 1):
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0quorate-release-port-{number}")
        except OSError:
            reservation.close()
            continue
        RESERVATIONS.append(reservation)
        if is_free(number):
            return number
    sys.exit("no free port: set RELEASED_PORTS=FIRST-LAST")


def concurrently(task: Callable[[str], Result], names: list[str]) -> Iterator[tuple[str, Result]]:
    """Runs `task` for each name, JOBS at a time, and yields the results in the order of the names."""
    with ThreadPoolExecutor(JOBS) as pool:
        yield from zip(names, pool.map(task, names), strict=True)


def until(what, question, limit=None):
    """Asks until the answer is true; its last trouble is in the failure."""
    end, trouble = time.time() + (limit or PATIENCE), "no"
    while time.time() < end:
        try:
            found = question()
            if found:
                return found
        except (OSError, http.client.HTTPException, ValueError, KeyError, Failed) as error:
            trouble = repr(error)
        time.sleep(0.05)
    raise Failed(f"{what}: not within {limit or PATIENCE} s ({trouble})")


class Failed(Exception):
    """A check that can't go on."""


class Node:
    """One `quorate serve`."""

    def __init__(self, binary, name, folder, *flags, port_=None, env=None):
        self.binary, self.name, self.dir, self.flags = binary, name, folder, list(flags)
        self.port, self.env, self.process = port_ or port(), env or {}, None
        self.log = folder.rstrip("/") + ".log"

    @property
    def addr(self):
        return f"127.0.0.1:{self.port}"

    def command(self) -> list[str]:
        return [self.binary, "serve", "--id", self.name, "--data-dir", self.dir, "--listen", self.addr, *self.flags]

    def start(self, *more):
        command = [*self.command(), *more]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={**os.environ, **self.env})
        LIVING.append(self.process)
        return self

    def ready(self, limit=None, path="/readyz"):
        def ask():
            if self.process.poll() is not None:
                raise Dead(f"{self.name} has ended with {self.process.returncode}: {self.tail()}")
            return http_("GET", self.port, path).status == 200
        until(f"{self.name} ready", ask, limit)
        return self

    def tail(self):
        with open(self.log, errors="replace") as log:
            return " | ".join(log.read().splitlines()[-3:])

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(PATIENCE)

    def resp(self, db=0):
        link = Resp(self.port)
        if db:
            link("SELECT", db)
        return link


class Dead(Exception):
    """A node that has ended by itself."""


@atexit.register
def _end_children():
    for process in LIVING:
        if process.poll() is None:
            process.kill()
            process.wait()


# The Redis protocol ---------------------------------------------------------------------------------------------

class ReplyError(str):
    """An error reply."""


NOT_APPLIED = ("TRYAGAIN", "CLUSTERDOWN", "OVERLOADED", "LOADING")


class Resp:
    """A connection that speaks RESP."""

    def __init__(self, port_, timeout=60):
        self.socket = socket.create_connection(("127.0.0.1", port_), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb", 1 << 16)

    def close(self):
        self.file.close()
        self.socket.close()

    @staticmethod
    def pack(parts):
        out = [b"*%d\r\n" % len(parts)]
        for part in parts:
            part = part if isinstance(part, bytes) else str(part).encode()
            out.append(b"$%d\r\n%s\r\n" % (len(part), part))
        return b"".join(out)

    def send(self, *parts):
        self.socket.sendall(self.pack(parts))

    def _line(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the connection has ended")
        return line[:1], line[1:-2]

    def read(self):
        """A reply as Python knows it."""
        kind, rest = self._line()
        if kind in b"$=":
            if rest == b"-1":
                return None
            value = self.file.read(int(rest) + 2)[:-2]
            return value
        if kind in b"*~>%":
            if rest == b"-1":
                return None
            count = int(rest) * (2 if kind == b"%" else 1)
            return [self.read() for _ in range(count)]
        if kind == b"-":
            return ReplyError(rest.decode())
        if kind == b":":
            return int(rest)
        if kind == b"_":
            return None
        return rest.decode()

    def read_raw(self):
        """A reply as JSON that keeps every type of the protocol apart."""
        kind, rest = self._line()
        mark = kind.decode("latin-1")
        if kind in b"$=":
            if rest == b"-1":
                return "(nil)"
            return mark + text_of(self.file.read(int(rest) + 2)[:-2])
        if kind in b"*~>%":
            if rest == b"-1":
                return "(nil array)"
            count = int(rest) * (2 if kind == b"%" else 1)
            return [mark] + [self.read_raw() for _ in range(count)]
        if kind == b"_":
            return "(null)"
        return mark + text_of(rest)

    def __call__(self, *parts):
        self.send(*parts)
        return self.read()

    def must(self, *parts):
        """As a patient client: what was certainly not applied is sent again for a while."""
        end = time.time() + PATIENCE
        while True:
            reply = self(*parts)
            if not isinstance(reply, ReplyError):
                return reply
            if not reply.startswith(NOT_APPLIED) or time.time() > end:
                raise Failed(f"{[str(part)[:40] for part in parts[:3]]}: {reply}")
            time.sleep(0.1)

    def pipe(self, commands, step=200):
        replies = []
        for start in range(0, len(commands), step):
            some = commands[start:start + step]
            self.socket.sendall(b"".join(map(self.pack, some)))
            replies += [self.read() for _ in some]
        return replies


def text_of(value):
    """Bytes as text that JSON can hold; long ones by their hash. INFO stays text, because its fields are compared."""
    if len(value) > 4000 and not value.removeprefix(b"txt:").startswith(b"# Server\r\n"):
        return f"<{len(value)} bytes, sha256 {hashlib.sha256(value).hexdigest()[:16]}>"
    return value.decode("latin-1")


# HTTP -----------------------------------------------------------------------------------------------------------

class Answer:
    """A status, headers in lower case, and a body."""

    def __init__(self, status, headers, body):
        self.status, self.headers, self.body = status, headers, body

    def json(self):
        return json.loads(self.body)


def http_(method, port_, path, body=None, headers=None, timeout=60):
    link = http.client.HTTPConnection("127.0.0.1", port_, timeout=timeout)
    try:
        link.request(method, path, body=body, headers=headers or {})
        answer = link.getresponse()
        return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read())
    finally:
        link.close()


def kv_path(key):
    return "/v1/kv/" + urllib.parse.quote(key, safe="")


# A store, whole -------------------------------------------------------------------------------------------------

def name_of(key):
    """A key as it is in a manifest, spelled as in a URL: long ones by their hash."""
    if len(key) > 300:
        return f"{len(key)} bytes, sha256 {hash_of(key)}"
    return urllib.parse.quote(key, safe="")


def hash_of(value):
    return hashlib.sha256(value).hexdigest()[:24]


def read_all(node, etags=True):
    """Every key of every database: [db, key, length, sha256, encoding, deadline, revision]."""
    rows = []
    for db in range(16):
        link, cursor, keys = node.resp(db), b"0", set()
        while True:
            cursor, page = link.must("SCAN", cursor, "COUNT", 1000)
            keys.update(page)
            if cursor == b"0":
                break
        if link.must("DBSIZE") != len(keys):
            time.sleep(1.5)  # Keys whose time has come are counted until housekeeping has been there.
            keys = {key for key in keys if link.must("EXISTS", key)}
            if link.must("DBSIZE") != len(keys):
                raise Failed(f"database {db}: DBSIZE {link.must('DBSIZE')}, but SCAN finds {len(keys)} keys")
        order = sorted(keys)
        asked = [parts for key in order for parts in
                 (["GET", key], ["PEXPIRETIME", key], ["OBJECT", "ENCODING", key])]
        found = [link.must(*parts) if isinstance(reply, ReplyError) and reply.startswith(NOT_APPLIED) else reply
                 for parts, reply in zip(asked, link.pipe(asked, 30), strict=True)]
        for at, key in enumerate(order):
            value, deadline, encoding = found[3 * at:3 * at + 3]
            if value is None:
                continue
            if not isinstance(value, bytes) or isinstance(deadline, ReplyError):
                raise Failed(f"database {db}, key {key[:60]!r}: {value!r}, {deadline!r}")
            rows.append([db, name_of(key), len(value), hash_of(value), encoding.decode(), deadline, None])
        link.close()
    if etags:
        link = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
        for row in rows:
            if row[0] == 0 and row[1] and " " not in row[1]:
                link.request("HEAD", "/v1/kv/" + row[1])
                answer = link.getresponse()
                answer.read()
                row[6] = answer.getheader("etag")
        link.close()
    return rows


def run(*command, limit=120, **options):
    """A command to its end: exit code, standard output and standard error."""
    done = subprocess.run(command, capture_output=True, timeout=limit,
                          stdin=options.pop("stdin", subprocess.DEVNULL), **options)
    return done.returncode, done.stdout, done.stderr


def output_of(*command: str) -> bytes:
    """Returns the standard output of a command that must succeed."""
    code, text, trouble = run(*command, limit=600)
    if code:
        raise Failed(f"{' '.join(command)}: {trouble.decode().strip()}")
    return text


def first_bytes(command: list[str], is_enough: Callable[[bytes], bool]) -> bytes:
    """What a command that may never end prints, until that is enough."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout
        text, end = b"", time.time() + PATIENCE
        try:
            while not is_enough(text):
                is_readable = select.select([process.stdout], [], [], max(0, end - time.time()))[0]
                if not is_readable or not (piece := process.stdout.read(1 << 16)):
                    raise Failed(f"{' '.join(command)} has printed only {text!r}")
                text += piece
        finally:
            process.kill()
    return text
