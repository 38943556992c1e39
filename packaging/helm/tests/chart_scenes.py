"""The life of one release of the chart, under writes. packaging/helm/test starts this."""

import base64
import http.client
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from application import Application
from control_plane import CLAIMS, JOBS, NAMESPACE, PODS, SECRETS, ControlPlane, Refused, certify, poll
from kubelet import DOMAIN, Kubelet

T = TypeVar("T")

CHART = str(Path(__file__).parent.parent / "quorate")
NAME = "kv-quorate"
SERVICE = f"{NAME}.{DOMAIN}"
HEADLESS = f"{NAME}-headless.{DOMAIN}"
STATEFUL_SET = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{NAME}"
MONITORS = f"/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/servicemonitors"
POD = [f"{NAME}-{ordinal}" for ordinal in range(5)]
# Invalid Helm values, each with a part of the error message that rejects it.
BAD_VALUES = {
    "image=": "image is required",
    "replicas=1": "replicas",
    "existingSecret=": "every run would replace the credentials",
    "newCluster=tomorrow": "newCluster",
    "replicas=33": "replicas",
    "replicaCount=5": "replicaCount",
    "settings.bootstrap=true": "bootstrap",
    "settings.engine=ssd": "engine",
    "storage.size=8GB": "size",
    "backup.to=/data/backups": "backup",
    "backup.to=s3://bucket": "needs backup.existingSecret",
    "backup.roleSource=irsa": "roleSource",
    "backup.to=s3://bucket,backup.roleSource=auto,backup.privateCa=true": "privateCa needs backup.existingSecret",
    "backup.to=s3://bucket,backup.roleSource=auto,backup.profile=a": "selects stored credentials",
    "serviceAccountName=Backups": "serviceAccountName",
    "backup.every=hourly": "every",
    "backup.every=0s": "every",
    "backup.maxAge=1M": "maxAge",
    "settings.history-time=1m1h": "history-time",
    "settings.max-memory=1.5b": "max-memory",
    "fullnameOverride=Kv": "fullnameOverride",
    "enabled=maybe": "enabled",
    "podLabels.team=a b": "podLabels",
    r"podLabels.app\.kubernetes\.io/name=other": "podLabels cannot set app.kubernetes.io/name",
    "extraEnv[0].name=AWS_REGION": "extraEnv",
    "extraEnv[0].name=QUORATE_BOOTSTRAP,extraEnv[0].value=yes": "extraEnv cannot set QUORATE_BOOTSTRAP",
    "extraEnv[0].name=POD_NAME,extraEnv[0].value=other": "extraEnv cannot set POD_NAME",
    "memberNames.other-3=a": "none of the pods",
    f"memberNames.{POD[3]}={POD[0]}": "two pods would be",
}
# Values in the forms that the flags take, and what each becomes.
GOOD_VALUES = {
    "replicas=32": "store-31.toml",
    "fullnameOverride=store": "serviceName: store-headless",
    "priorityClassName=high": 'priorityClassName: "high"',
    "settings.io-threads=2": "--io-threads=2",
    "settings.front-threads=auto": "--front-threads=auto",
    "settings.history-time=5m0s": "--history-time=5m0s",
    "settings.watch-progress-interval=1.5 Minutes": "--watch-progress-interval=1.5 Minutes",
    "settings.busy-reply-threshold=1s500ms": "--busy-reply-threshold=1s500ms",
    "settings.max-memory=0.5 GiB": "--max-memory=0.5 GiB",
    "backup.to=s3://bucket,backup.existingSecret=s3,backup.every=1h30min": '"1h30min"',
    "backup.maxAge=4w": '"4w"',
    "backup.keepDaily=7": "QUORATE_BACKUP_KEEP_DAILY",
}


def encoded(data: dict[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}


class Release:
    def __init__(self, api: ControlPlane, kubelet: Kubelet) -> None:
        self.api, self.kubelet = api, kubelet
        self.values: dict[str, Any] = {"image": "localhost/quorate"}
        self.cluster = ""
        self.application: Application
        # The certificate has the host names that the manual requires.
        certify(api.work / "tls", f"DNS:{SERVICE},DNS:*.{HEADLESS}")

    def upgrade(self, *flags: str, refusal: str = "", **values: Any) -> str:
        self.values |= values
        file = self.api.work / "values.json"
        file.write_text(json.dumps(self.values))
        return self.api.helm("upgrade", "--install", "kv", CHART, "--values", str(file), *flags, refusal=refusal)

    def until(self, what: str, condition: Callable[[], T | None]) -> T:
        """Any request may fail during an election, which a busy machine can cause at any time."""
        def attempt() -> T | None:
            try:
                return condition()
            except (OSError, http.client.HTTPException):
                return None

        return self.kubelet.until(what, attempt)

    def get(self, host: str, path: str, called: str = "") -> str:
        def attempt() -> str | None:
            status, text = self.application.get(host, path, called)
            assert status == 200 or status >= 500, f"{called or host}{path}: {status} {text}"
            return text if status == 200 else None

        return self.until(f"{host} answers {path}", attempt)

    def view(self, host: str = SERVICE) -> Any:
        return json.loads(self.get(host, "/v1/cluster"))

    def is_rolled_out(self, count: int) -> bool:
        stateful_set = self.api.call("GET", STATEFUL_SET)
        status, pods = stateful_set["status"], self.kubelet.pods
        is_current = status.get("observedGeneration") == stateful_set["metadata"]["generation"] and status.get("updatedReplicas") == count
        return is_current and sorted(pods) == POD[:count] and all(pod.is_ready for pod in pods.values())

    def expect_whole(self, count: int) -> None:
        """All pods are voters of the one cluster, it takes writes, and each pod has all that were ever acknowledged."""
        self.until(f"{count} pods are ready", lambda: self.is_rolled_out(count))
        voters = [(self.values.get("memberNames", {}).get(name, name), True) for name in POD[:count]]
        self.until(f"the members are {voters}", lambda: sorted((member["id"], member["voter"]) for member in self.view()["members"]) == voters)
        before = len(self.application.acknowledged)
        self.until("writes are acknowledged", lambda: len(self.application.acknowledged) > before + 2)
        keys = list(self.application.acknowledged)
        for host in [f"{name}.{HEADLESS}" for name in POD[:count]]:
            cluster = self.view(host)["cluster"]
            self.cluster = self.cluster or cluster
            assert cluster == self.cluster, f"{host} is in another cluster"
            values = self.until(f"{host} serves a read", lambda: self.application.redis(host, "MGET", *keys))
            assert values == keys, f"{host} has lost {set(keys) - set(values)}"

    def expect_no_service(self) -> None:
        self.until("no pod is ready", lambda: not any(pod.is_ready for pod in self.kubelet.pods.values()) and SERVICE not in self.kubelet.names)
        for pod in self.kubelet.pods.values():
            self.until(f"{pod.name} passes its liveness probe", lambda: pod.probe("livenessProbe") == 200)

    def expect_no_cluster(self) -> None:
        """For empty pods. The first three have long found each other when the check ends."""
        def is_waiting(name: str, reason: str) -> bool:
            pod = self.kubelet.pods.get(name)
            return pod is not None and pod.is_started and reason in pod.log.read_text()

        reasons = {POD[0]: "no permit", POD[1]: "2 of 3 nodes found", POD[2]: "2 of 3 nodes found"}
        self.until("the empty pods wait", lambda: all(is_waiting(*it) for it in reasons.items()))
        self.until("all Jobs have ended", lambda: all(job["status"].get("succeeded") for job in self.api.items(JOBS)))
        end = time.monotonic() + 3
        self.until("three seconds have passed", lambda: time.monotonic() > end)
        assert self.kubelet.pods[POD[0]].execute("test", "-e", "/data/bootstrap-permit").returncode == 1
        assert not any(pod.is_ready for pod in self.kubelet.pods.values())

    def expect_sentinels(self) -> None:
        def master(sentinel: str) -> bool:
            address = self.application.redis(sentinel, "SENTINEL", "get-master-addr-by-name", "quorate")
            assert not address or (address[0].endswith(f".{HEADLESS}") and address[1] == "7400"), address
            return bool(address) and self.application.redis(address[0], "ROLE")[0] == "master"

        for sentinel in [SERVICE] + [f"{name}.{HEADLESS}" for name in self.kubelet.pods]:
            self.until(f"{sentinel} names a master that can be reached", lambda: master(sentinel))
            self.until(f"{sentinel} reports itself as a primary", lambda: self.application.redis(sentinel, "ROLE")[0] == "master")

    def run(self, name: str, *command: str) -> bytes:
        def attempt() -> subprocess.CompletedProcess[bytes] | None:
            done = self.kubelet.pods[name].execute(*command)
            assert done.returncode != 2, done.stderr
            return done if done.returncode == 0 else None

        return self.until(f"{' '.join(command)} succeeds in {name}", attempt).stdout

    def uninstall(self) -> None:
        self.api.helm("uninstall", "kv")
        self.until("all pods are gone", lambda: not self.kubelet.pods and not self.api.items(PODS))

    def delete_claims(self, names: list[str]) -> None:
        for name in names:
            self.api.call("DELETE", f"{CLAIMS}/data-{name}")
        self.until("the claims are gone", lambda: not any(self.api.has(f"{CLAIMS}/data-{name}") for name in names))

    def uids(self) -> list[str]:
        return [self.kubelet.pods[name].uid for name in POD[:3]]


def lint(api: ControlPlane) -> None:
    api.helm("lint", "--strict", CHART, "--set=image=localhost/quorate")
    image = "--set=image=localhost/quorate,existingSecret=own"
    api.helm("lint", "--strict", CHART, image, "--set=replicas=5,existingSecret=a,tls.existingSecret=b,serviceMonitor.enabled=true")
    for value, refusal in BAD_VALUES.items():
        api.helm("template", "kv", CHART, image, f"--set={value}", refusal=refusal)
    rendered = api.helm("template", "kv", CHART, image, f"--set={','.join(GOOD_VALUES)}")
    assert all(text in rendered for text in GOOD_VALUES.values()), rendered
    # Rendering offline gives the same result every time, and permits a new cluster only on request.
    rendered = api.helm("template", "kv", CHART, image)
    assert rendered == api.helm("template", "kv", CHART, image) and "bootstrap-" not in rendered, rendered
    rendered = api.helm("template", "kv", CHART, image, "--set=newCluster=true")
    assert rendered == api.helm("template", "kv", CHART, image, "--set=newCluster=true"), rendered
    assert "kind: Job" in rendered and "bootstrap-needs-permit" in rendered and "helm.sh/hook" not in rendered, rendered
    assert "--front-threads=0" in api.helm("template", "kv", CHART, image, "--set=settings.front-threads=0")
    # Without this variable, manifests that are rendered offline would enable always-primary in an existing cluster.
    assert "QUORATE_INITIAL_ALWAYS_PRIMARY" in api.helm("template", "kv", CHART, image)
    # These values are only rendered: no pod runs with a role.
    role = "--set=serviceAccountName=backups,backup.to=s3://bucket,backup.roleSource=container"
    rendered = api.helm("template", "kv", CHART, image, role)
    assert 'serviceAccountName: "backups"' in rendered and "QUORATE_S3_ROLE_SOURCE" in rendered, rendered
    assert "name: s3" not in rendered and "CREDENTIALS_FILE" not in rendered, rendered
    rendered = api.helm("template", "kv", CHART, image, role, "--set=backup.existingSecret=ca,backup.privateCa=true")
    assert "key: ca.crt" in rendered and "key: credentials" not in rendered and "CREDENTIALS_FILE" not in rendered, rendered


def dependency(release: Release) -> None:
    """a parent chart can leave the chart out, and enable it in a later upgrade"""
    api, parent = release.api, release.api.work / "parent"
    shutil.copytree(CHART, parent / "charts/quorate")
    dependencies = [{"name": "quorate", "version": "*", "condition": "quorate.enabled"}]
    (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}))
    api.helm("install", "app", str(parent), "--set=quorate.enabled=false")
    assert "kind: StatefulSet" not in api.helm("get", "manifest", "app")
    rendered = api.helm("upgrade", "app", str(parent), "--set=quorate.enabled=true,quorate.image=localhost/quorate", "--dry-run=server")
    assert "serviceName: app-quorate-headless" in rendered, rendered
    api.helm("uninstall", "app")


def created_once(release: Release) -> None:
    """`helm install --wait` creates a cluster. If all volumes are lost at once, no upgrade or rollback creates another one"""
    api, kubelet = release.api, release.kubelet
    with ThreadPoolExecutor() as threads:
        installation = threads.submit(release.upgrade, "--wait", "--wait-for-jobs")
        release.until("Helm has ended", installation.done)
        installation.result()
    kubelet.lose_volumes(*POD[:3])
    release.expect_no_cluster()
    release.upgrade("--set=newCluster=true")
    release.until("the Job is gone", lambda: not api.items(JOBS))
    release.expect_no_cluster()
    api.helm("rollback", "kv", "1")
    assert api.items(JOBS)
    release.expect_no_cluster()
    release.uninstall()
    [command] = re.findall(r"exec \S+ -- (touch .*)", release.upgrade())
    release.expect_no_cluster()
    release.run(POD[0], *command.split())
    release.until("the command of the notes has created a cluster", lambda: release.is_rolled_out(3))
    release.uninstall()
    release.delete_claims(POD[:3])


def bootstrap(release: Release) -> None:
    """after an installation with a wrong image, three pods bootstrap one cluster, which answers under all its names"""
    # The kubelet does not run, so all pods stay pending.
    release.upgrade("--set=image=localhost/wrong")
    poll("there are three pods and that of the Job", lambda: len(release.api.items(PODS)) == 4)
    notes = release.upgrade()
    [job] = release.api.items(JOBS)
    assert job["spec"]["template"]["spec"]["containers"][0]["image"] == release.values["image"], job
    release.api.call("DELETE", f"{PODS}?labelSelector=app.kubernetes.io/name=quorate")
    release.upgrade("--set=fullnameOverride=other", refusal=f"Set fullnameOverride={NAME}")
    password = base64.b64decode(release.api.call("GET", f"{SECRETS}/{NAME}")["data"]["password"]).decode()
    release.application = Application(release.kubelet, SERVICE, password, ssl.create_default_context(cafile=release.api.work / "tls-ca.crt"))
    release.expect_whole(3)
    release.expect_sentinels()
    assert set(re.findall(r"([\w.-]+):7400", notes)) == {SERVICE, *(f"{name}.{HEADLESS}" for name in POD[:3])}, notes
    for called in (NAME, f"{NAME}.{NAMESPACE}", f"{NAME}.{NAMESPACE}.svc"):
        release.get(SERVICE, "/v1/node", called)
    release.get(f"{POD[1]}.{HEADLESS}", "/v1/node", f"{POD[1]}.{NAME}-headless")
    release.run(POD[0], "quorate", "status")


def earlier_cluster(release: Release) -> None:
    """a cluster that is already running gets no permit for a new cluster"""
    labels = {"app": "earlier"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "quorate", "image": "localhost/quorate"}]}}
    stateful_sets = STATEFUL_SET.removesuffix(f"/{NAME}")

    def is_enabled() -> bool:
        values = "--set=image=localhost/quorate,existingSecret=earlier,fullnameOverride=earlier"
        rendered = release.api.helm("install", "earlier", CHART, values, "--dry-run=server", "--take-ownership")
        [is_new] = {text in rendered for text in ("bootstrap-needs-permit", "kind: Job")}
        return is_new

    assert is_enabled()
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": pod}
    release.api.call("POST", stateful_sets, {"metadata": {"name": "earlier"}, "spec": spec})
    assert not is_enabled()
    release.api.call("DELETE", f"{stateful_sets}/earlier")


def restart(release: Release) -> None:
    """all pods are killed, and come back with new addresses"""
    release.kubelet.held = set(POD[1:])
    release.kubelet.kill(*POD[:3])
    release.until("the first pod runs alone", lambda: POD[0] in release.kubelet.pods and release.kubelet.pods[POD[0]].is_started)
    release.expect_no_service()
    release.kubelet.held = set()
    release.expect_whole(3)
    release.expect_sentinels()


def lost_volume(release: Release) -> None:
    """the leader loses its volume, and takes its place again"""
    leader = release.until("there is a leader", lambda: release.view()["leader"])
    release.kubelet.lose_volumes(leader["id"])
    release.expect_whole(3)
    assert leader["node"] not in [member["node"] for member in release.view()["members"]], "the empty node has the old one's vote"


def upgrade_while_a_pod_is_down(release: Release) -> None:
    """an upgrade is refused while it would take a second pod, and can be given to the one that is down"""
    kubelet, others = release.kubelet, release.uids()[1:]
    kubelet.held = {POD[0]}
    kubelet.kill(POD[0])
    release.upgrade()
    release.upgrade(podAnnotations={"new": "value"}, refusal=f"while {POD[0]} is not ready")
    release.upgrade("--server-side=false", updateStrategy="OnDelete")
    release.upgrade(updateStrategy="RollingUpdate", refusal=f"while {POD[0]} is not ready")

    def is_new() -> bool:
        if release.api.has(f"{PODS}/{POD[0]}"):
            if "new" in release.api.call("GET", f"{PODS}/{POD[0]}")["metadata"].get("annotations", {}):
                return True
            release.api.call("DELETE", f"{PODS}/{POD[0]}", {"gracePeriodSeconds": 0})
        return False

    release.until("the pod that is down has the new value", is_new)
    kubelet.held = set()
    release.until("it is ready", lambda: POD[0] in kubelet.pods and kubelet.pods[POD[0]].reported)
    assert release.uids()[1:] == others, "a pod of the majority was replaced"
    release.upgrade()
    release.expect_whole(3)


def eviction(release: Release) -> None:
    """a drain gets one pod at a time"""
    def evict(name: str) -> bool:
        try:
            release.api.call("POST", f"{PODS}/{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        except Refused as refusal:
            assert refusal.status == 429, refusal
            return False
        return True

    release.until("a pod may be evicted", lambda: evict(POD[0]))
    assert not evict(POD[1]), "two pods were evicted"
    release.expect_whole(3)


def scaling_up(release: Release) -> None:
    """from 3 pods to 5 again, as members with new names, and no pod restarts"""
    before = release.uids()
    release.upgrade(replicas=5, memberNames={name: f"{name}b" for name in POD[3:]})
    release.expect_whole(5)
    assert release.uids() == before


def scaling_down(release: Release) -> None:
    """from 5 pods to 3, with the commands of the notes"""
    kubelet = release.kubelet
    kubelet.may_end = set(POD[3:])
    for name, command in re.findall(r"exec (\S+) -- (quorate member remove .*)", release.api.helm("get", "notes", "kv")):
        is_gone = lambda: command.split()[-1] not in [member["id"] for member in release.view()["members"]]
        release.until(command, lambda: kubelet.pods[name].execute(*command.split()).returncode == 0 or is_gone())
    release.until("their pods are not ready", lambda: not any(kubelet.pods[name].reported for name in POD[3:]))
    release.upgrade(replicas=3)
    release.expect_whole(3)
    kubelet.may_end = set()
    release.delete_claims(POD[3:])


def rolling_upgrade(release: Release) -> None:
    """an upgrade turns on TLS, backups, labels, variables and the ServiceMonitor, pod by pod, and keeps the Secret"""
    api, before = release.api, release.uids()
    files = {"tls.crt": "tls.crt", "tls.key": "tls.key", "ca.crt": "tls-ca.crt"}
    api.call("POST", SECRETS, {"metadata": {"name": "tls"}, "data": encoded({key: (api.work / file).read_text() for key, file in files.items()})})
    # Define only the name of the ServiceMonitor resource kind. Its fields are not validated.
    version = {"name": "v1", "served": True, "storage": True}
    version["schema"] = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    names = {"kind": "ServiceMonitor", "plural": "servicemonitors"}
    api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
        "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
        "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": [version]},
    })
    poll("the API server knows ServiceMonitors", lambda: api.has(MONITORS) and api.has("/apis/monitoring.coreos.com/v1"))
    settings = {"max-connections": 1000000, "cluster-mode": True, "http-host": "kv.example"}
    api.call("POST", SECRETS, {"metadata": {"name": "s3"}, "data": encoded({"credentials": "aws_access_key_id=a\naws_secret_access_key=b"})})
    key = release.run(POD[0], "quorate", "backup", "keygen", "-").decode()
    api.call("POST", SECRETS, {"metadata": {"name": "backup-key"}, "data": encoded({"key": key})})
    # Nothing listens there. A pod that gets as far as dialling has its settings and credentials.
    backup = {"to": "s3://bucket/kv", "existingSecret": "s3", "keySecret": "backup-key", "endpoint": "http://127.0.0.1:1", "keep": 100000}
    release.values["podLabels"] = {"example.com/team": "7"}
    release.values["extraEnv"] = [
        {"name": "AWS_ROLE_SESSION_NAME", "value": "backup-$(POD_NAME)"},
        {"name": "NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
    ]
    release.upgrade(tls={"existingSecret": "tls"}, serviceMonitor={"enabled": True}, settings=settings, antiAffinity="preferred", backup=backup)

    def is_done() -> bool:
        assert sum(not pod.is_stopping for pod in release.kubelet.pods.values()) >= 2, "two pods are down"
        return release.is_rolled_out(3) and not set(before) & set(release.uids())

    release.until("all pods are new", is_done)
    release.expect_whole(3)
    release.expect_sentinels()
    release.get(SERVICE, "/v1/node", "kv.example")
    assert api.call("GET", f"{PODS}/{POD[0]}")["metadata"]["labels"]["example.com/team"] == "7"
    assert release.run(POD[0], "printenv", "AWS_ROLE_SESSION_NAME", "NAMESPACE").decode().split() == [f"backup-{POD[0]}", NAMESPACE]
    release.until("a backup is tried", lambda: "at 127.0.0.1:1: " in release.get(SERVICE, "/v1/node"))
    release.run(POD[0], "quorate", "status")
    assert release.run(POD[0], "quorate", "backup", "create", "-").startswith(b"age-encryption.org/v1\n")
    [endpoint] = api.call("GET", f"{MONITORS}/{NAME}")["spec"]["endpoints"]
    assert "quorate_has_leader" in release.get(endpoint["tlsConfig"]["serverName"], endpoint["path"], release.kubelet.pods[POD[0]].ip)


def three_empty_pods(release: Release) -> None:
    """from 3 pods to 5, while one has lost its volume and two are away: the three empty pods create no cluster"""
    kubelet = release.kubelet
    kubelet.held = {POD[1], POD[2]}
    kubelet.kill(POD[1], POD[2])
    kubelet.lose_volumes(POD[0])
    release.upgrade(replicas=5)
    release.until("three empty pods have their names", lambda: {f"{POD[n]}.{HEADLESS}" for n in (0, 3, 4)} <= set(kubelet.names))
    release.until("they run", lambda: all(pod.is_started for pod in kubelet.pods.values()))
    release.expect_no_service()
    kubelet.held = set()
    release.expect_whole(5)
    release.upgrade(replicas=3, refusal=f"{POD[3]} is still a member")
    release.values["replicas"] = 5


def upgrade_while_one_of_five_is_down(release: Release) -> None:
    """an upgrade is also refused with five pods, because only three of them may be voters"""
    kubelet, annotations = release.kubelet, release.values["podAnnotations"]
    kubelet.held = {POD[0]}
    kubelet.kill(POD[0])
    release.upgrade()
    release.upgrade(podAnnotations={"newer": "value"}, refusal=f"while {POD[0]} is not ready")
    release.values["podAnnotations"] = annotations
    kubelet.held = set()
    release.expect_whole(5)


def reinstallation(release: Release) -> None:
    """volumes and password outlive `helm uninstall`"""
    release.uninstall()
    release.upgrade()
    release.expect_whole(5)


def lost_majority(release: Release) -> None:
    """the first three volumes are lost: nothing is served until `quorate recover` has run"""
    kubelet, application = release.kubelet, release.application
    # Only the writes so far must survive, because later writes may not have reached the surviving pod.
    kept = list(application.acknowledged)
    kubelet.lose_volumes(*POD[:3])
    release.until("the empty pods run", lambda: len(kubelet.pods) == 5 and all(pod.is_started for pod in kubelet.pods.values()))
    release.expect_no_service()
    release.uninstall()
    kubelet.rescue(POD[4], "recover", "--yes")
    release.delete_claims(POD[:4])
    release.cluster, application.acknowledged = "", kept
    release.upgrade()
    release.expect_whole(5)


def restore(release: Release) -> None:
    """all volumes are lost, and a backup is restored"""
    kept = list(release.application.acknowledged)
    backup = release.run(POD[0], "quorate", "backup", "create", "-")
    key = release.api.work / "backup-key"
    key.write_bytes(base64.b64decode(release.api.call("GET", f"{SECRETS}/backup-key")["data"]["key"]))
    release.uninstall()
    release.delete_claims(POD)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
    release.api.call("POST", CLAIMS, {"metadata": {"name": f"data-{POD[0]}"}, "spec": spec})
    release.kubelet.rescue(POD[0], "backup", "restore", "-", "--id", POD[0], f"--backup-key-file={key}", stdin=backup)
    release.cluster, release.application.acknowledged = "", kept
    release.upgrade()
    release.expect_whole(5)


def lost_secret(release: Release) -> None:
    """a Secret that has gone is not made anew under running pods"""
    release.api.call("DELETE", f"{SECRETS}/{NAME}")
    release.upgrade(refusal=f"the Secret {NAME} is missing")


def five_at_once(release: Release) -> None:
    """a new release of five pods, with an existing Secret and the disk engine"""
    release.uninstall()
    release.delete_claims(POD)
    data = {"password": secrets.token_hex(), "cluster-secret": secrets.token_hex()}
    release.api.call("POST", SECRETS, {"metadata": {"name": "own"}, "data": encoded(data)})
    release.cluster, release.application.password, release.application.acknowledged = "", data["password"], []
    release.upgrade(existingSecret="own", memberNames={}, settings={"engine": "disk"})
    release.expect_whole(5)
    assert not release.api.has(f"{SECRETS}/{NAME}")


# Each scene begins where the one before it has ended.
SCENES = [
    earlier_cluster, dependency, created_once, bootstrap, restart, lost_volume, upgrade_while_a_pod_is_down,
    rolling_upgrade, three_empty_pods, upgrade_while_one_of_five_is_down,
]
if os.environ.get("QUORATE_TEST_ALL"):
    SCENES += [scaling_down, eviction, scaling_up, reinstallation, lost_majority, restore, lost_secret, five_at_once]


def main(work: Path, binary: Path, helm: str, apiserver: str, controllers: str) -> None:
    assert os.getpid() == 1, "run packaging/helm/test: this program changes the network and the mounts of its namespaces"
    # The pods' user must be able to read what is made here.
    os.umask(0o022)
    work.chmod(0o711)
    # Set a MAC address. Otherwise the bridge uses a pod's MAC address, and changes it when that pod is deleted.
    bridge = "link add name pods address 02:00:00:00:00:01 type bridge"
    for command in ("link set lo up", bridge, "address add 10.244.0.1/24 dev pods", "link set pods up"):
        subprocess.run(["ip", *command.split()], check=True)
    start = time.monotonic()
    api = ControlPlane(work, helm)
    lint(api)
    try:
        api.start(apiserver, controllers)
        release = Release(api, Kubelet(api, binary))
        for scene in SCENES:
            print(f"{time.monotonic() - start:3.0f} s  {scene.__doc__}", flush=True)
            scene(release)
    except Exception:
        for log in sorted(work.glob("kube-*.log")) + sorted(work.glob("pod-*.log"))[-6:]:
            print(f"--- {log.name}", *log.read_text().splitlines()[-12:], sep="\n", flush=True)
        raise
    print(f"{time.monotonic() - start:3.0f} s  no acknowledged write was lost")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), *sys.argv[3:])
