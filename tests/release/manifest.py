"""Reads a whole store into the rows of a manifest."""

import hashlib
import http.client
import time
import urllib.parse

from kit.errors import Failed
from kit.resp import NOT_APPLIED, ReplyError


def name_of(key):
    """Returns a key's name in a manifest, which is percent-encoded, or a hash for a long key."""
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
            time.sleep(1.5)  # DBSIZE counts expired keys until they are removed in the background.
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
