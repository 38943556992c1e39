"""HTTP clients: `http_` returns every response, whereas `send` posts JSON, streams the response, and raises `Refused` for an error."""

import base64
import http.client
import json
import ssl
import urllib.parse
from collections.abc import Iterator
from typing import Any


class Answer:
    """An HTTP response with its status, lower-case headers and body."""

    def __init__(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.status, self.headers, self.body = status, headers, body

    def json(self) -> Any:
        return json.loads(self.body)


def http_(method: str, port_: int, path: str, body: str | bytes | None = None, headers: dict[str, str] | None = None, timeout: float = 60) -> Answer:
    link = http.client.HTTPConnection("127.0.0.1", port_, timeout=timeout)
    try:
        link.request(method, path, body=body, headers=headers or {})
        answer = link.getresponse()
        return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read())
    finally:
        link.close()


def kv_path(key: str | bytes) -> str:
    return "/v1/kv/" + urllib.parse.quote(key, safe="")


class Refused(OSError):
    """An HTTP error response."""

    def __init__(self, status: int, body: Any) -> None:
        super().__init__(f"{status} {body}")
        self.status, self.body = status, body


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def send(port: int, method: str, path: str, body: object = None, tls: ssl.SSLContext | None = None,
         headers: dict[str, str] | None = None, timeout: float = 30) -> http.client.HTTPResponse:
    connection = (http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=tls) if tls
                  else http.client.HTTPConnection("127.0.0.1", port, timeout=timeout))
    text = None if body is None else json.dumps(body)
    connection.request(method, path, text, {"Content-Type": "application/json", **(headers or {})})
    response = connection.getresponse()
    if response.status >= 300:
        raise Refused(response.status, response.read().decode())
    return response


def lines(response: http.client.HTTPResponse) -> Iterator[Any]:
    """Yields the JSON messages of a streamed response."""
    return (json.loads(line) for line in response if line.strip())
