"""Tests crates.py on a small workspace, with real Cargo and a mock registry on loopback. packaging/release/test runs this file."""

import json
import os
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

import crates


class Registry(BaseHTTPRequestHandler):
    # The response status for each of the next uploads.
    statuses: list[int] = []
    accepted: list[dict[str, Any]] = []

    def reply(self, status: int, body: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        url = f"http://{self.headers['Host']}"
        if self.path == "/config.json":
            self.reply(200, {"dl": url, "api": url})
        else:
            self.reply(200 if self.accepted else 404, {"name": "sample", "vers": "1.0.0", "deps": [], "features": {}, "cksum": "0" * 64})

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = self.statuses.pop(0)
        if status == 200:
            self.accepted.append(json.loads(body[4 : 4 + int.from_bytes(body[:4], "little")]))
        self.reply(status, {} if status == 200 else {"errors": [{"detail": "refused"}]})


class Crates(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root = self.work / "sample"
        (self.root / "src").mkdir(parents=True)
        (self.root / "Cargo.toml").write_text('[package]\nname = "sample"\nversion = "1.0.0"\nlicense = "MIT"\npublish = ["mock"]\n')
        (self.root / "src/lib.rs").write_text('const A: &str = include_str!("../../outside.md");\n')
        for name in ("README.md", "LICENSE-MIT", "../outside.md"):
            (self.root / name).touch()
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Registry))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        variables = {
            "CARGO_HOME": str(self.work / "home"),
            "CARGO_NET_OFFLINE": "false",
            "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+http://127.0.0.1:{server.server_port}/",
            "CARGO_REGISTRIES_MOCK_TOKEN": "test",
        }
        self.enterContext(patch.dict(os.environ, variables))
        self.enterContext(patch.object(crates, "RATE_LIMIT_SECONDS", 0))
        Registry.accepted = []

    def test_an_incomplete_package_is_reported(self) -> None:
        expected = [
            "sample: `description` is not set",
            "sample: LICENSE-APACHE is not in the package",
            "sample: src/lib.rs includes ../outside.md, which is not in the package",
        ]
        self.assertEqual(crates.check(self.root, self.work / "target"), expected)

    def test_an_upload_outlasts_the_rate_limit_and_is_not_repeated(self) -> None:
        Registry.statuses = [429, 200]
        crates.set_repository(crates.publishable(self.root)[0], "https://git.example/sample")
        crates.upload(self.root, "sample")
        crates.upload(self.root, "sample")
        self.assertEqual([it["repository"] for it in Registry.accepted], ["https://git.example/sample"])

    def test_other_errors_are_not_retried(self) -> None:
        Registry.statuses = [403, 200]
        self.assertRaises(SystemExit, crates.upload, self.root, "sample")
        self.assertEqual(Registry.statuses, [200])


if __name__ == "__main__":
    unittest.main(buffer=True)
