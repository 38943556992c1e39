"""Tests kube-apiserver with a client certificate, and kube-controller-manager."""

import itertools
import json
import secrets
import ssl
import subprocess
import threading
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

from kit.certificates import certify
from kit.commands import program
from kit.etcd import METRICS_OFFSET, EtcdCluster
from kit.http import Refused, lines, send
from kit.polling import eventually
from kit.process import spawn

HAS_TLS = True
PORT = 6443
CORE, APPS = "/api/v1/namespaces/default", "/apis/apps/v1/namespaces/default"
WIDGETS = "/apis/example.com/v1/namespaces/default/widgets"
PAGE = 7


class Kubernetes:
    def __init__(self, cluster: EtcdCluster) -> None:
        work, apiserver = cluster.work, program("kube-apiserver", "conda-forge's kubernetes-server")
        self.token = secrets.token_hex()
        certify(work, "api")
        self.tls = ssl.create_default_context(cafile=work / "ca.pem")
        (work / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        (work / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "it", "users": [{"name": "it", "user": {"token": self.token}}],
            "clusters": [{"name": "it", "cluster": {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": f"{work}/ca.pem"}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}]}))
        subprocess.run(["openssl", "genrsa", "-out", work / "accounts.key"], check=True, capture_output=True)
        self.apiserver = spawn(work, "kube-apiserver", [
            apiserver, f"--etcd-servers={','.join(cluster.urls)}", f"--etcd-cafile={work}/ca.pem", f"--etcd-certfile={work}/client.pem",
            f"--etcd-keyfile={work}/client.key", "--etcd-compaction-interval=20s", "--event-ttl=5s", "--lease-reuse-duration-seconds=1",
            "--bind-address=127.0.0.1", "--advertise-address=10.244.0.1", "--service-cluster-ip-range=10.96.0.0/24",
            f"--tls-cert-file={work}/api.pem", f"--tls-private-key-file={work}/api.key", f"--token-auth-file={work}/tokens",
            f"--service-account-key-file={work}/accounts.key", f"--service-account-signing-key-file={work}/accounts.key",
            "--service-account-issuer=test"])
        eventually("the API server is ready", lambda: self.open("GET", "/readyz"))
        self.controllers = spawn(work, "kube-controller-manager", [
            Path(apiserver).with_name("kube-controller-manager"), f"--kubeconfig={work}/kubeconfig", "--secure-port=0", "--leader-elect=false",
            "--controllers=deployment,replicaset,serviceaccount,garbagecollector,namespace"])

    def open(self, method: str, path: str, body: object = None) -> HTTPResponse:
        self.apiserver.check()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        return send(PORT, method, path, body, self.tls, {"Authorization": f"Bearer {self.token}", "Content-Type": kind}, timeout=600)

    def __call__(self, method: str, path: str, body: object = None) -> Any:
        return json.load(self.open(method, path, body))

    def create(self, path: str, body: object) -> None:
        def attempt() -> bool:
            try:
                return bool(self("POST", path, body))
            except Refused as refusal:
                # An earlier attempt with an unknown outcome has already created the object.
                if refusal.status == 409:
                    return True
                raise
        eventually(f"an object is created in {path}", attempt)

    def names(self, path: str) -> list[str]:
        return [it["metadata"]["name"] for it in self("GET", path)["items"]]


def define(kube: Kubernetes) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    kube.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
                 "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}})
    labels = {"app": "web"}
    kube.create(f"{APPS}/deployments", {"metadata": {"name": "web"}, "spec": {
        "replicas": 0, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}})


def widget(name: str) -> object:
    return {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "filler": "x" * 2000}


def check_pages(kube: Kubernetes, expected: list[str]) -> None:
    """Checks that a paginated list is a consistent snapshot with exact counts, although a widget is created between the pages."""
    found, token = list[str](), ""
    while True:
        page = kube("GET", f"{WIDGETS}?limit={PAGE}&continue={token}")
        found += [it["metadata"]["name"] for it in page["items"]]
        assert page["metadata"].get("remainingItemCount", 0) == len(expected) - len(found), page["metadata"]
        if not token:
            kube.create(WIDGETS, widget("zz-late"))
        if not (token := page["metadata"].get("continue")):
            break
    assert found == expected, found
    kube("DELETE", f"{WIDGETS}/zz-late")


def check_expiry(kube: Kubernetes) -> None:
    kube.create(f"{CORE}/events", {"metadata": {"name": "brief"}, "involvedObject": {"kind": "Pod", "name": "web", "namespace": "default"}})
    eventually("the event has expired", lambda: "brief" not in kube.names(f"{CORE}/events"))


def run(cluster: EtcdCluster) -> str:
    kube = Kubernetes(cluster)
    define(kube)
    for port in cluster.ports:
        assert json.load(send(port + METRICS_OFFSET, "GET", "/health?exclude=NOSPACE&serializable=true"))["health"] == "true"
        assert b"\netcd_server_has_leader 1\n" in send(port + METRICS_OFFSET, "GET", "/metrics").read()
    version = eventually("widgets are served", lambda: kube("GET", WIDGETS))["metadata"]["resourceVersion"]
    # Use one watch request for the whole run. The API server would end this watch if its own watch of the store had a gap.
    watch, added = kube.open("GET", f"{WIDGETS}?watch=1&resourceVersion={version}&timeoutSeconds=3600"), list[str]()

    def note_added() -> None:
        for event in lines(watch):
            if event["type"] == "ADDED":
                added.append(event["object"]["metadata"]["name"])

    watcher = threading.Thread(target=note_added, daemon=True)
    watcher.start()
    made, replicas = list[str](), itertools.count(2)

    def progress() -> None:
        for _ in range(10):
            made.append(f"w{len(made):03}")
            kube.create(WIDGETS, widget(made[-1]))
        count = next(replicas)
        eventually("the deployment is scaled", lambda: kube("PATCH", f"{APPS}/deployments/web", {"spec": {"replicas": count}}))
        eventually(f"there are {count} pods", lambda: len(kube.names(f"{CORE}/pods")) == count)

    progress()
    cluster.disturb(progress)
    eventually("the watch has the last widget", lambda: made[-1] in added or not watcher.is_alive())
    assert added == made, f"the watch saw {added}"
    check_pages(kube, made)
    check_expiry(kube)
    eventually("the API server has compacted", lambda: is_compacted(cluster))
    kube("DELETE", f"{APPS}/deployments/web")
    eventually("the garbage collector has removed the pods", lambda: not kube.names(f"{CORE}/pods"))
    kube.controllers.check()
    return f"one watch saw all {len(made)} custom resources; pods followed the deployment; pages, expiry and compaction work"


def is_compacted(cluster: EtcdCluster) -> bool:
    try:
        cluster.post("kv/range", {"key": "AA==", "revision": 2})
    except Refused as refusal:
        return "compacted" in refusal.body
    return False
