"""Logs in with python-etcd3 and takes a lease. For each line of its input, it renews the lease and creates that key."""

import sys

import etcd3
import grpc

TTL = 600
PASSING = (etcd3.exceptions.ConnectionFailedError, etcd3.exceptions.ConnectionTimeoutError)

client = etcd3.client("127.0.0.1", int(sys.argv[1]), user="root", password=sys.argv[2], timeout=60)
# The token is also sent in the metadata. Newer versions of gRPC send call credentials only over TLS.
client.call_credentials = None
lease = client.lease(TTL)
for line in sys.stdin:
    key = line.strip()
    try:
        assert lease.refresh()[0].TTL == TTL, "the lease has ended"
        # The condition makes a retry after an unknown outcome write nothing.
        client.transaction([client.transactions.version(key) == 0], [client.transactions.put(key, "value", lease)], [])
        print("done", flush=True)
    except (*PASSING, grpc.RpcError) as error:
        if not isinstance(error, PASSING) and error.code() != grpc.StatusCode.UNAVAILABLE:
            raise
        print("again", flush=True)
