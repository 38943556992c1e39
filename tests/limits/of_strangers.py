"""Cases for clients that have not logged in."""

import ssl
import time

from . import stated
from .fronts import to_json
from .limit import GRPC, KIB, Refusal
from .nodes import PASSWORD, WITH_PASSWORD, WITH_TLS
from .of_http import LATE_SECONDS, seconds_until_closed
from .trial import Trial, names
from .wire import fields, framed, message, readable

LOGIN = message((1, b"default"), (2, PASSWORD.encode()))


@stated.STRANGER_TIME.case(None, single=True, flags=WITH_PASSWORD)
def a_client_that_never_logs_in(t: Trial, size: int) -> None:
    started = time.monotonic()
    if t.protocol == GRPC:
        grpc = t.grpc()
        # A call in progress keeps the connection open until the call times out.
        grpc.open("Auth/Authenticate")
        while not grpc.is_told_to_leave:
            grpc.take()
        assert size / 2 <= time.monotonic() - started <= size / 2 + LATE_SECONDS
        links = [grpc.socket]
    else:
        silent, talking = t.stranger(), t.stranger()
        assert talking("GET", "k").startswith("NOAUTH")
        links = [silent.socket, talking.socket]
        assert not readable(links, started + size - 1 - time.monotonic())
    assert all(size - 1 <= seconds_until_closed(link, started) <= size + LATE_SECONDS for link in links)


@stated.HANDSHAKE.case(None, single=True, flags=WITH_TLS, short=True)
def a_large_handshake(t: Trial, size: int) -> None:
    context = ssl.create_default_context(cafile=t.nodes.work / "ca.pem")
    context.set_alpn_protocols([name.decode() for name in names((size - 4 * KIB) // 256, 255)] + ["http/1.1"])
    with context.wrap_socket(t.stranger().socket.dup(), server_hostname="127.0.0.1") as secure:
        secure.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert secure.recv(12) == b"HTTP/1.1 200"
    started, link = time.monotonic(), t.stranger().socket
    # A TLS record that contains only a ClientHello header, which declares an excessive length.
    link.sendall(b"\x16\x03\x01\x00\x04\x01" + (size + 1).to_bytes(3))
    assert seconds_until_closed(link, started) < LATE_SECONDS


@stated.STRANGERS.case("the oldest is closed", flags=WITH_PASSWORD)
def many_strangers(t: Trial, size: int) -> None:
    links = []
    for _ in range(size):
        links.append(t.stranger())
        assert links[-1]("GET", "k").startswith("NOAUTH")
    assert links[1]("AUTH", PASSWORD) == "OK"
    try:
        assert links[0]("AUTH", PASSWORD) == "OK"
    except ConnectionError:
        raise Refusal("the oldest is closed") from None


@stated.LOGINS.case(None, single=True, flags=[*WITH_PASSWORD, "--max-connections=512"], short=True)
def a_pool_that_connects_before_it_logs_in(t: Trial, size: int) -> None:
    links = [t.stranger() for _ in range(size)]
    assert all(link("GET", "k").startswith("NOAUTH") for link in links)
    assert [link("AUTH", PASSWORD) for link in links] == ["OK"] * size


@stated.STRANGER_ARGUMENTS.case("unauthenticated multibulk length", flags=WITH_PASSWORD, short=True)
def many_arguments_of_a_stranger(t: Trial, size: int) -> None:
    if not (reply := t.stranger()("EXISTS", *names(size - 1))).startswith("NOAUTH"):
        raise Refusal(reply)


@stated.STRANGER_ARGUMENT.case("unauthenticated bulk length", flags=WITH_PASSWORD, short=True)
def a_long_password(t: Trial, size: int) -> None:
    t.prepare([["ACL", "SETUSER", "u", "reset", "on", b">" + b"p" * size]])
    assert t.stranger().ask("AUTH", "u", b"p" * size) == "OK"


@stated.STRANGER_CALLS.case("^8 .*calls at a time", flags=WITH_PASSWORD, short=True)
def many_calls_of_a_stranger(t: Trial, size: int) -> None:
    link = t.grpc()
    calls = [link.open("Auth/Authenticate") for _ in range(size)]
    for call in reversed(calls):
        link.send(call, framed(LOGIN), is_last=True)
        assert fields(link.receive(call), 2)


@stated.STRANGER_REQUEST.case("too large|larger than|more than|at most", flags=WITH_PASSWORD, short=True)
def a_large_request_of_a_stranger(t: Trial, size: int) -> None:
    if t.protocol == GRPC:
        # Pad the message with an unknown field, whose header takes 4 bytes.
        assert fields(t.grpc().ask("Auth/Authenticate", LOGIN + message((99, bytes(size - len(LOGIN) - 4)))), 2)
    else:
        assert b"token" in t.http().ask("POST", "/v3/auth/authenticate", to_json({"name": "default", "password": PASSWORD}).ljust(size))
