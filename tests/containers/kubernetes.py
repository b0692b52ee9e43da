"""The cases for the Helm chart, on a real kubelet."""

import base64
import json
import os
import tempfile
from pathlib import Path
from typing import Any

from harness import IMAGE, NEXT_IMAGE, NONE, ONE, Cluster, eventually, expect, run

CHART = "contrib/helm/pgfo"
VALUES = {
    "image": {"repository": IMAGE.split(":")[0], "tag": IMAGE.split(":")[1], "pullPolicy": "Never"},
    "antiAffinity": "preferred",
    # The image has no account with this ID.
    "podSecurityContext": {"runAsUser": 12345, "runAsGroup": 12345, "fsGroup": 23456},
    "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
    "postgres": {
        "parameters": {"autovacuum_analyze_threshold": 1000000},
        "initScripts": {"schema.sql": "CREATE TABLE written (id bigint PRIMARY KEY);"},
    },
}


def kubectl(*arguments: str, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin).stdout


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", "--output", "json", *arguments))


def pods() -> dict[str, str]:
    """Returns the UID of each database pod."""
    items = get("pods", "--selector", "app.kubernetes.io/component=database")["items"]
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in items}


def upgrade(*values: str) -> None:
    run("helm", "upgrade", "db", CHART, "--reuse-values", "--set", ",".join(values))


def add_volumes(count: int) -> None:
    any_node = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
    for _ in range(count):
        spec = {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": tempfile.mkdtemp(prefix="volume-", dir="/var/lib")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"generateName": "local-"}, "spec": spec}
        kubectl("create", "--filename", "-", stdin=json.dumps(volume))


class Kubernetes(Cluster):
    members: list[str] = []

    def create(self) -> None:
        os.environ["KUBECONFIG"] = "/run/kube/config"
        if not Path("/run/kube").exists():
            run("tests/containers/node", IMAGE, NEXT_IMAGE)
        kubectl("uncordon", "node")
        kubectl("create", "namespace", "test")
        kubectl("label", "namespace", "test", "pod-security.kubernetes.io/enforce=restricted")
        kubectl("config", "set-context", "--current", "--namespace", "test")
        add_volumes(8)
        self.install()
        eventually(self.healthy)
        expect(eventually(lambda: self.query("SHOW autovacuum_analyze_threshold")) == ["1000000"], "the parameter is not in effect")

    def install(self) -> None:
        run("helm", "install", "db", CHART, "--values", "-", stdin=json.dumps(VALUES))
        self.resize(3)
        self.password = base64.b64decode(get("secret/db")["data"]["password"]).decode()
        self.primary_address = (get("service/db-primary")["spec"]["clusterIP"], 5432)
        self.standbys_address = (get("service/db-standbys")["spec"]["clusterIP"], 5432)

    def resize(self, replicas: int) -> None:
        self.members = [f"db-{i}" for i in range(replicas)]

    def destroy(self) -> None:
        kubectl("delete", "namespace", "test")

    def exec_prefix(self, member: str) -> list[str]:
        return ["kubectl", "exec", member, "--"]

    def logs(self) -> str:
        commands = [["get", "pods,pvc", "--output", "wide"], ["events"]]
        for pod in kubectl("get", "pods", "--output", "name").split():
            commands += [["logs", "--prefix", pod, "--previous"], ["logs", "--prefix", pod]]
        return "".join(run("kubectl", *command, check=False).stdout for command in commands)

    def healthy(self) -> tuple[str, int]:
        """Also requires that every rollout is complete, that no database container has restarted, and that the standbys' Service works."""
        for name in ("statefulset/db", "deployment/db-proxy"):
            workload = get(name)
            status, wanted = workload["status"], workload["spec"]["replicas"]
            expect(status.get("observedGeneration") == workload["metadata"]["generation"]
                   and all(status.get(key) == wanted for key in ("replicas", "updatedReplicas", "readyReplicas")), f"{name}: {status}")
        for pod in get("pods", "--selector", "app.kubernetes.io/component in (database, proxy)")["items"]:
            name = pod["metadata"]["name"]
            expect("deletionTimestamp" not in pod["metadata"], f"{name} is terminating")
            expect(not any(each["restartCount"] for each in pod["status"].get("containerStatuses", [])), f"{name} restarted")
        expect(self.query("SELECT pg_is_in_recovery()", self.standbys_address) == [True], "the standbys' Service leads to the primary")
        return super().healthy()


def deleted_pod(cluster: Kubernetes) -> None:
    with cluster.step("delete the primary's pod", ONE) as primary:
        kubectl("delete", "pod", primary)
    with cluster.step("delete a standby's pod", NONE) as primary:
        kubectl("delete", "pod", next(member for member in cluster.members if member != primary))
    # The replacement can start while the old container still uses the volume.
    with cluster.step("delete the primary's pod by force") as primary:
        kubectl("delete", "pod", primary, "--force", "--grace-period", "0")


def rolling_update(cluster: Kubernetes) -> None:
    """Kubernetes replaces the pods from the last to the first. A primary that hands over to a pod not yet replaced has to move again."""
    for position, member in enumerate(cluster.members):
        cluster.move_primary(member)
        with cluster.step(f"rolling update, primary {member}", range(1, position + 2)):
            before = pods()
            upgrade(f"image.tag={(NEXT_IMAGE, IMAGE)[position % 2].split(':')[1]}")
            eventually(cluster.healthy, 300)
            expect(not before.items() & pods().items(), "a pod was not replaced")


def failed_update(cluster: Kubernetes) -> None:
    """An update with which PostgreSQL cannot start has to stop at the first pod, and a rollback has to repair that pod."""
    cluster.move_primary("db-0")
    with cluster.step("roll back an invalid parameter", NONE):
        before = pods()
        upgrade("postgres.parameters.shared_buffers=plenty")
        eventually(lambda: expect('"plenty"' in kubectl("logs", "db-2"), "the log does not name the invalid value"))
        cluster.client.await_write()
        run("helm", "rollback", "db")
    expect([name for name, uid in pods().items() if uid != before[name]] == ["db-2"], "the update went beyond the first pod")


def drain(cluster: Kubernetes) -> None:
    """There is only one node, so a selector stands in for the pods of one node, and the evicted pod cannot return until the uncordon."""
    command = ["drain", "node", "--delete-emptydir-data", "--pod-selector"]
    with cluster.step("drain the primary", ONE) as primary:
        kubectl(*command, f"statefulset.kubernetes.io/pod-name={primary}")
        cluster.client.await_write()
        for other in set(cluster.members) - {primary}:
            second = run("kubectl", *command, f"statefulset.kubernetes.io/pod-name={other}", "--timeout", "3s", check=False)
            expect(second.returncode != 0 and "disruption budget" in second.stderr, f"{other} was evicted too: {second.stderr}")
            kubectl("wait", "--for", "condition=Ready=false", f"pod/{other}")
        kubectl("uncordon", "node")


def restart_all(cluster: Kubernetes) -> None:
    with cluster.step("delete all pods"):
        kubectl("delete", "pods", "--all")
    with cluster.step("uninstall and install"):
        password = cluster.password
        run("helm", "uninstall", "db", "--wait", "--cascade", "foreground")
        cluster.install()
        expect(cluster.password == password, "the Secret changed")


def lost_volume(cluster: Kubernetes) -> None:
    cluster.move_primary("db-0")
    member = "db-0"
    for role in ("primary", "standby"):
        with cluster.step(f"lose the volume of {role} {member}", NONE if role == "standby" else None):
            volume = get(f"pvc/data-{member}")["spec"]["volumeName"]
            kubectl("delete", "pvc", f"data-{member}", "--wait=false")
            kubectl("delete", "pod", member, "--grace-period", "1")
            eventually(lambda: expect(get(f"pvc/data-{member}")["spec"].get("volumeName", volume) != volume, "the volume is the same"))


def scaling(cluster: Kubernetes) -> None:
    before = pods()
    with cluster.step("scale from 3 to 5", NONE):
        upgrade("replicas=5")
        cluster.resize(5)
    cluster.move_primary("db-4")
    with cluster.step("scale from 5 to 3, primary db-4", ONE):
        upgrade("replicas=3")
        cluster.resize(3)
    with cluster.step("scale from 3 to 4, with the old volume", NONE):
        upgrade("replicas=4")
        cluster.resize(4)
    with cluster.step("roll back from 4 to 3", NONE):
        run("helm", "rollback", "db")
        cluster.resize(3)
    expect(pods() == before, "scaling replaced a pod")


def refused_scaling(cluster: Kubernetes) -> None:
    """A removal needs the cluster, so it is refused while the cluster has no quorum."""
    with cluster.step("scale from 3 to 4", NONE):
        upgrade("replicas=4")
        cluster.resize(4)
    with cluster.step("refuse to scale down without a quorum"):
        # The cordon keeps the deleted pods away, and the toleration lets the hook run nevertheless.
        kubectl("cordon", "node")
        kubectl("delete", "pod", "db-1", "db-2")
        toleration = "tolerations[0].key=node.kubernetes.io/unschedulable,tolerations[0].operator=Exists"
        refusal = run("helm", "upgrade", "db", CHART, "--reuse-values", "--set", f"replicas=3,{toleration}", check=False)
        reason = kubectl("logs", "job/db-remove-members").strip()
        output = refusal.stdout + refusal.stderr
        expect(refusal.returncode != 0 and reason and reason[:30] in output, f"Helm did not print the refusal: {output}")
        expect(get("statefulset/db")["spec"]["replicas"] == 4, "the refused upgrade changed the StatefulSet")
        kubectl("uncordon", "node")
    cluster.move_primary("db-0")
    with cluster.step("scale from 4 to 3", NONE):
        upgrade("replicas=3")
        cluster.resize(3)


CASES = [deleted_pod, rolling_update, failed_update, drain, restart_all, lost_volume, scaling, refused_scaling]
