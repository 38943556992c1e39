"""Deletes a Kubernetes namespace, finds the deletion in the archive, and restores the state before it."""

import shutil
import subprocess
from typing import Any

from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.polling import eventually
from with_kubernetes import Kubernetes

HAS_TLS = True
FLAGS = ["--backup-to={work}/backups", "--backup-every=999d", "--archive-every=1s"]
NAMESPACES = "/api/v1/namespaces"
CORE, APPS = f"{NAMESPACES}/shop", "/apis/apps/v1/namespaces/shop"
KINDS = [f"{CORE}/configmaps", f"{CORE}/secrets", f"{CORE}/pods", f"{APPS}/deployments", f"{APPS}/replicasets"]


def objects(kube: Kubernetes) -> dict[str, Any]:
    """Returns the namespace's objects by UID, without their status, which controllers may still update."""
    return {it["metadata"]["uid"]: [it["metadata"]["name"], it.get("data"), it.get("spec")] for path in KINDS for it in kube("GET", path)["items"]}


def furnish(kube: Kubernetes) -> None:
    kube.create(NAMESPACES, {"metadata": {"name": "shop"}})
    labels = {"app": "web"}
    kube.create(f"{APPS}/deployments", {"metadata": {"name": "web"}, "spec": {
        "replicas": 3, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}})
    kube.create(f"{CORE}/secrets", {"metadata": {"name": "token"}, "stringData": {"token": "s3cret"}})
    eventually("there are 3 pods", lambda: len(kube.names(f"{CORE}/pods")) == 3)


def run(cluster: EtcdCluster) -> str:
    if cluster.is_control:
        raise Missing("etcd has no archive")
    binary = cluster.binary
    place = f"{cluster.work}/backups"

    def writes_to_the_namespace() -> list[str]:
        log = [binary, "backup", "log", place, "--key", "/registry/namespaces/shop"]
        return subprocess.run(log, capture_output=True, text=True).stdout.splitlines()

    kube = Kubernetes(cluster)
    cluster.kill_leader(lambda: furnish(kube))
    for number in range(30):
        kube.create(f"{CORE}/configmaps", {"metadata": {"name": f"c{number}"}, "data": {"number": str(number)}})
    before = objects(kube)
    kube("DELETE", CORE)
    eventually("the namespace is gone", lambda: "shop" not in kube.names(NAMESPACES))
    assert not objects(kube)
    last_version = int(kube("POST", f"{NAMESPACES}/default/configmaps", {"metadata": {"name": "late"}})["metadata"]["resourceVersion"])

    # The write to undo is the namespace's second write, which marks it for deletion. The namespace's key is deleted last, once it is empty.
    eventually("the archive has its end", lambda: any("VKV.DEL" in line for line in writes_to_the_namespace()))
    mistake = writes_to_the_namespace()[1].split()[0]
    for process in (kube.controllers, kube.apiserver, *cluster.members):
        process.kill()
    for member in cluster.members:
        shutil.rmtree(cluster.work / member.name)
    first = cluster.members[0].name
    subprocess.run([binary, "backup", "restore", place, "--before", mistake, f"--data-dir={cluster.work / first}", f"--id={first}",
                    f"--engine={cluster.engine}"], check=True, stdout=subprocess.DEVNULL)
    for member in cluster.members:
        member.start()
    cluster.leader_index()
    kube.apiserver.start()
    eventually("the API server is ready", lambda: kube.open("GET", "/readyz"))
    kube.controllers.start()

    assert kube("GET", CORE)["status"]["phase"] == "Active"
    assert objects(kube) == before
    assert "late" not in kube.names(f"{NAMESPACES}/default/configmaps")
    scaled = kube("PATCH", f"{APPS}/deployments/web", {"spec": {"replicas": 4}})
    assert int(scaled["metadata"]["resourceVersion"]) > last_version
    eventually("there are 4 pods", lambda: len(kube.names(f"{CORE}/pods")) == 4)
    assert before.keys() <= objects(kube).keys()
    return f"the namespace is back with all its {len(before)} objects; versions go on above the old ones, and controllers work"
