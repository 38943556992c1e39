"""Draws a history of starts and ACL changes, runs it on both servers, and compares their access."""

import hashlib
import random
import signal
import tempfile
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from kit.certificates import PUBLIC
from kit.polling import until
from kit.process import Process
from probes import LOCAL, PASSWORDS, USERS, Grant, Prober, Route, listening_ports

PLAIN_PORT, TLS_PORT, OWN_PORT_OFFSET = 6379, 6380, 1021
STARTS = 3
BINDS = ["", "", "127.0.0.1", "127.0.0.1 -::1", "127.0.0.1 ::", "0.0.0.0", "::1", f"127.0.0.1 {PUBLIC}", f"{PUBLIC} -192.0.2.1", "::* *"]
PERMISSIONS = ["~* &* +@all", "~* &* +@all", "~app:* +@all -@admin", "~* +@read", "%R~app:* +@all", "~* &* +@all -set",
               "~* +sync +psync +exists", "~* +lastsave"]
# Quorate keeps a user that was created only by a client's command, so the test gives Redis this user too, as if after ACL SAVE.
EXTRA_USER = "extra on >three ~app:* +@read"
CHANGES = ["default -set", "default nopass", "default >three", "default resetpass >two", "default off", "default ~* +@all", EXTRA_USER]
CHANGES_OF_APP = ["app >three", "app ~* +@all", "app off", "app nopass"]


@dataclass
class Start:
    directives: list[str] = field(default_factory=list)
    users: dict[str, str] = field(default_factory=dict)
    requirepass: str = ""
    has_acl_file: bool = False
    has_tls: bool = False
    # Redis ignores `requirepass` in this configuration, whereas Quorate requires the password.
    is_stricter: bool = False
    changes: list[str] = field(default_factory=list)
    stop: signal.Signals = signal.SIGTERM


def draw_start(rng: random.Random, folder: Path) -> Start:
    start = Start(has_acl_file=rng.random() < 0.3, has_tls=rng.random() < 0.3, stop=rng.choice([signal.SIGTERM, signal.SIGKILL]))
    requirepass = start.requirepass = rng.choice(["", "one", "two"])
    for name, value in ("bind", rng.choice(BINDS)), ("protected-mode", rng.choice(["", "yes", "no"])), ("requirepass", requirepass):
        if value:
            start.directives.append(f"{name} {value}")
    for name in "default", "app":
        if rng.random() < 0.5:
            login = rng.choice(["on nopass", "on >one", "on >two >three", f"on #{hashlib.sha256(b'one').hexdigest()}", "off", "off nopass"])
            start.users[name] = f"{login} {rng.choice(PERMISSIONS)}"
    default = start.users.get("default", "nopass" if start.has_acl_file else "")
    start.is_stricter = bool(requirepass) and "nopass" in default
    if start.has_tls:
        files = {"cert-file": "server.pem", "key-file": "server.key", "ca-cert-file": "ca.pem"}
        start.directives += [f"tls-{name} {folder / file}" for name, file in files.items()]
        start.directives += [f"tls-port {TLS_PORT}", f"port {rng.choice([0, PLAIN_PORT])}"]
        start.directives.append(f"tls-auth-clients {rng.choice(['yes', 'no', 'optional'])}")
    start.changes = rng.sample(CHANGES + (CHANGES_OF_APP if "app" in start.users else []), rng.randrange(3))
    return start


def launch(program: Path, work: Path, start: Start, more_users: list[str]) -> Process | None:
    """Returns the running server, or None if it refuses the configuration."""
    work.mkdir(parents=True, exist_ok=True)
    users = [f"user {name} {rules}" for name, rules in start.users.items()] + [f"user {user}" for user in more_users]
    (work / "users.acl").write_text("".join(f"{line}\n" for line in users))
    (work / "redis.conf").write_text("\n".join([*start.directives, f"{'aclfile' if start.has_acl_file else 'include'} users.acl", "save ''", ""]))
    (work / "server.log").unlink(missing_ok=True)
    server = Process(program.name, work / "server.log", [program, "redis.conf"], inherits_env=False, cwd=work).start()
    until("the start", lambda: "Ready to accept connections" in server.said() or server.process.poll() is not None)
    return server if server.process.poll() is None else None


def administer(prober: Prober, grants: set[Grant], change: str) -> tuple[Route, str, str | None] | None:
    """Applies `change` through any route and login that may. Returns those, or None if no client may."""
    for route in sorted({grant.route for grant in grants if grant.route.port in (PLAIN_PORT, TLS_PORT)})[:1]:
        for user, password in [("default", None), *((user, password) for user in USERS for password in PASSWORDS)]:
            if prober.converse(route, user, password, [f"ACL SETUSER {change}"]) == [True]:
                return route, user, password
    return None


def kept_passwords(prober: Prober, start: Start, grants: set[Grant]) -> list[str]:
    """Returns the passwords that an unconfigured `default` has kept from earlier starts. Redis would have them after ACL SAVE."""
    if start.requirepass or "default" in start.users or not grants:
        return []
    route = min(grant.route for grant in grants)
    accepted = [password for password in [*PASSWORDS, "any"] if prober.converse(route, "default", None, [f"AUTH default {password}"]) == [True]]
    return [] if "any" in accepted else accepted


def check_join(binary: Path, work: Path, prober: Prober, grants: set[Grant]) -> int:
    """A member can do everything, so a node without credentials may join only if a client without any can. Returns the number of refused joins."""
    # A client that manages users can obtain every permission. Deleting an unknown user changes nothing.
    routes = {grant.route for grant in grants if grant.route.transport != "certificate"}
    if any(prober.converse(route, "default", None, ["ACL DELUSER nobody"]) == [True] for route in routes):
        return 0
    nodes = []
    for port in listening_ports():
        folder = Path(tempfile.mkdtemp(dir=work))
        flags = ["--id", f"x{port}", "--data-dir", str(folder / "data"), "--listen", f"127.0.0.1:{port + 10_000}", "--join", f"127.0.0.1:{port}"]
        nodes.append(Process("stranger", folder / "log", [binary, "serve", *flags], inherits_env=False).start())
    until("every join fails", lambda: all("not added yet" in node.said() for node in nodes))
    for node in nodes:
        node.kill()
    assert "added to the cluster" not in (work / "server.log").read_text(), "a node without credentials has joined"
    return len(nodes)


def is_covered(grant: Grant, of_redis: set[Grant]) -> bool:
    """A firewall can expose each of Redis' ports on its own. Only local clients may reach another port, and they can use any route to Redis."""
    if grant.route.port in (PLAIN_PORT, TLS_PORT):
        return grant._replace(protocol="redis") in of_redis
    routes = [other.route for other in of_redis if (other.password, other.action) == (grant.password, grant.action)]
    has_certificate = grant.route.transport == "certificate"
    return grant.route.address in LOCAL and any(has_certificate or route.transport != "certificate" for route in routes)


def check_start(prober: Prober, start: Start, programs: tuple[Path, Path], work: Path, kept_users: list[str], is_first: bool) -> Counter[str]:
    """Runs one start on both servers. Returns the number of Quorate's grants for each protocol, and of refused joins."""
    tls_ports = {TLS_PORT, TLS_PORT + OWN_PORT_OFFSET} if start.has_tls else set()
    before: set[Grant] = set()
    after: set[Grant] = set()
    applied, joins = [], 0
    kept: list[str] = []
    if quorate := launch(programs[0], work / "quorate", start, []):
        before = after = prober.grants(tls_ports, has_http=True)
        kept = [] if is_first else kept_passwords(prober, start, before)
        applied = [(change, login) for change in start.changes if (login := administer(prober, before, change))]
        if applied:
            after = prober.grants(tls_ports, has_http=True)
        if is_first:
            joins = check_join(programs[0].resolve(), work / "quorate", prober, after)
        quorate.process.send_signal(start.stop)
        quorate.process.wait()

    redis = launch(programs[1], work / "redis", start, kept_users)
    assert redis, f"Redis refuses {start}"
    expected = prober.grants(tls_ports, has_http=False)
    assert not (excess := [grant for grant in before if not is_covered(grant, expected)]), f"only Quorate permits {excess[:5]} at {start}"
    # Later starts can be stricter, because Quorate keeps the restrictions that clients have added to `default`.
    if is_first and not start.is_stricter:
        assert not (missing := list(expected - before)), f"only Redis permits {missing[:5]} at {start}"
    if start.is_stricter:
        # In Quorate, a password that a client adds is valid in addition to `requirepass`, which Redis has ignored.
        kept = [start.requirepass]
    for change, login in applied:
        if change == "default resetpass >two":
            kept = []
        elif change == "default >three":
            change = " ".join([change, *(f">{password}" for password in kept)])
        assert prober.converse(*login, [f"ACL SETUSER {change}"]) == [True], f"only Quorate permits the change {change} at {start}"
        if change == EXTRA_USER:
            kept_users[:] = [EXTRA_USER]
    expected = prober.grants(tls_ports, has_http=False) if applied else expected
    assert not (excess := [grant for grant in after if not is_covered(grant, expected)]), f"only Quorate permits {excess[:5]} after {start}"
    redis.kill()
    return Counter(grant.protocol for grant in before | after) + Counter({"refused joins": joins})


def check_history(seed: int, folder: Path, redis: Path) -> str:
    """`folder` contains the certificates, and Quorate under the name redis-server."""
    rng, prober = random.Random(seed), Prober(folder)
    kept_users: list[str] = []
    programs = (folder / "redis-server", redis)
    counts = [check_start(prober, draw_start(rng, folder), programs, folder / str(seed), kept_users, number == 0) for number in range(STARTS)]
    return f"Redis permits all grants: {dict(sum(counts, Counter[str]()))}"
