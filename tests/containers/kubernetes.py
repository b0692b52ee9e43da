"""The cases for the Helm chart, on a real kubelet."""

import base64
import functools
import json
import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

import images
from harness import IMAGE, NEXT_IMAGE, NONE, ONE, Cluster, commands_of, eventually, expect, run, shell

CHART = "contrib/helm/pgfo"
GUIDE = "docs/kubernetes.md"
VALUES: dict[str, Any] = {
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
RESTRICTED = {"imagePullPolicy": "Never", "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}}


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


def create(kind: str, metadata: dict[str, str], spec: dict[str, Any]) -> None:
    kubectl("create", "--filename", "-", stdin=json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}))


def add_volumes(count: int, mode: str = "ReadWriteOnce") -> None:
    any_node = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
    for _ in range(count):
        create("PersistentVolume", {"generateName": "local-"}, {
            "capacity": {"storage": "10Gi"},
            "accessModes": [mode],
            "local": {"path": tempfile.mkdtemp(prefix="volume-", dir="/var/lib")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        })


@functools.cache
def load(image: str) -> None:
    shell(f"docker save {image} | ctr --address /run/containerd/containerd.sock --namespace k8s.io images import -")


@functools.cache
def start_node() -> None:
    images.with_docker()
    pause = 'FROM scratch\nCOPY catatonit /\nUSER 65535\nENTRYPOINT ["/catatonit", "-P"]\n'
    images.derive("docker", "localhost/pause", pause, shutil.which("catatonit") or "")
    os.environ["KUBECONFIG"] = "/run/kube/config"
    run("tests/containers/node")
    for image in ("localhost/pause", IMAGE, NEXT_IMAGE):
        load(image)


def uninstall(release: str = "db") -> None:
    run("helm", "uninstall", release, "--wait", "--cascade", "foreground")


def await_updater(words: str) -> None:
    def said() -> None:
        last = kubectl("logs", "deployment/db-updater", "--tail", "1")
        expect(words in last, f"the updater says: {last}")

    eventually(said)


class Kubernetes(Cluster):
    members: list[str] = []
    release = "db"

    def create(self) -> None:
        start_node()
        kubectl("uncordon", "node")
        kubectl("create", "namespace", "test")
        kubectl("label", "namespace", "test", "pod-security.kubernetes.io/enforce=restricted")
        kubectl("config", "set-context", "--current", "--namespace", "test")
        add_volumes(20)
        self.install()
        self.healthy_members()
        expect(eventually(lambda: self.query("SHOW autovacuum_analyze_threshold")) == ["1000000"], "the parameter is not in effect")

    def install(self) -> None:
        run("helm", "install", "db", CHART, "--values", "-", "--wait", stdin=json.dumps(VALUES))
        self.connect("db")

    def connect(self, release: str, secret: str = "db") -> None:
        self.release = release
        self.resize(3)
        self.password = base64.b64decode(get(f"secret/{secret}")["data"]["password"]).decode()
        self.primary_address = (get(f"service/{release}-primary")["spec"]["clusterIP"], 5432)
        self.standbys_address = (get(f"service/{release}-standbys")["spec"]["clusterIP"], 5432)

    def resize(self, replicas: int) -> None:
        self.members = [f"{self.release}-{i}" for i in range(replicas)]

    def healthy_members(self) -> None:
        """Checks what `helm --wait` promises."""
        status = get(f"statefulset/{self.release}")["status"]
        expect(status["updatedReplicas"] == status["readyReplicas"] == len(self.members), f"Helm did not wait: {status}")

    def destroy(self) -> None:
        kubectl("delete", "namespace", "test")

    def exec_prefix(self, member: str) -> list[str]:
        return ["kubectl", "exec", member, "--container", "postgres", "--"]

    def logs(self) -> str:
        commands = [["get", "pods,pvc", "--output", "wide"], ["events"]]
        for pod in kubectl("get", "pods", "--output", "name").split():
            commands += [["logs", "--prefix", pod, "--previous"], ["logs", "--prefix", pod]]
        return "".join(run("kubectl", *command, check=False).stdout for command in commands)

    def healthy(self) -> tuple[str, int]:
        """Also requires that every rollout is complete, that no database container has restarted, and that the standbys' Service works."""
        for name in (f"statefulset/{self.release}", f"deployment/{self.release}-proxy"):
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
    cluster.move_primary("db-2")
    with cluster.step("update the image, and raise a limit", promotions=1):
        before = pods()
        run("helm", "upgrade", "db", CHART, "--reuse-values", "--set", "image.tag=new,postgres.parameters.max_connections=150", "--wait")
        cluster.healthy_members()
        expect(not before.items() & pods().items(), "a pod was not replaced")
    with cluster.step("roll both back", promotions=1):
        run("helm", "rollback", "db", "--wait")
    with cluster.step("apply the lower limit"):
        cluster.pgfo("db-0", "restart", "--all")
    expect(cluster.query("SHOW max_connections") == ["100"], "the limit was not lowered")


def updater(_: Kubernetes) -> None:
    """Some providers name the API server by its host name. `timeout` returns the updater's own exit code after SIGTERM."""
    command = "KUBERNETES_SERVICE_HOST=kubernetes.default.svc timeout --preserve-status 15 pgfo supervise --update-pods db 2>&1"
    said = kubectl("exec", "deployment/db-updater", "--", "sh", "-c", command)
    expect("every pod is up to date" in said, said)
    kubectl("exec", "db-0", "--", "touch", "/tmp/file")


def failed_update(cluster: Kubernetes) -> None:
    """An update with which PostgreSQL cannot start has to stop at the first pod, and a rollback has to repair that pod."""
    cluster.move_primary("db-0")
    with cluster.step("roll back an invalid parameter", NONE):
        before = pods()
        upgrade("postgres.parameters.shared_buffers=plenty")
        await_updater("db-2: it does not use its settings")
        expect("shared_buffers" in cluster.faults("db-0"), "the status does not name the setting")
        cluster.client.await_write()
        run("helm", "rollback", "db", "--wait")
    expect([name for name, uid in pods().items() if uid != before[name]] == ["db-2"], "the update went beyond the first pod")


def evict(pod: str, *options: str) -> str:
    """Returns the refusal. There is only one node, so a selector stands in for the pods of one node."""
    selector = f"statefulset.kubernetes.io/pod-name={pod}"
    result = run("kubectl", "drain", "node", "--delete-emptydir-data", "--pod-selector", selector, *options, check=False)
    return result.stderr if result.returncode else ""


def expect_protection(cluster: Kubernetes, down: str) -> None:
    for other in set(cluster.members) - {down}:
        expect("disruption budget" in evict(other, "--timeout", "3s"), f"{other} was evicted too")
        kubectl("wait", "--for", "condition=Ready", f"pod/{other}")


def drain(cluster: Kubernetes) -> None:
    """The evicted pod cannot return until the uncordon."""
    with cluster.step("drain the primary", ONE) as primary:
        expect(not evict(primary), "the primary was not evicted")
        cluster.client.await_write()
        expect_protection(cluster, primary)
        kubectl("uncordon", "node")


def member_down(cluster: Kubernetes) -> None:
    """The container of db-0 keeps failing, because its volume has an invalid configuration. An init container is the repair."""
    config = "/var/lib/postgresql/pgfo/pgfo.toml"
    cluster.move_primary("db-1")
    with cluster.step("update and repair while a member is down", ONE):
        run(*cluster.exec_prefix("db-0"), "sed", "-i", 's/^name = "db-0"/name = "broken"/; s/^name = "db"$/name = "other"/', config)
        kubectl("delete", "pod", "db-0")
        eventually(lambda: expect("pgfo" in kubectl("logs", "db-0", "--previous"), "db-0 does not fail"))
        before = pods()
        expect_protection(cluster, "db-0")
        expect(not evict("db-0"), "the broken pod cannot be evicted")
        kubectl("uncordon", "node")

        eventually(lambda: get("pod/db-0"))
        upgrade("resources.requests.memory=65Mi")
        eventually(lambda: expect("65Mi" in json.dumps(get("pod/db-0")["spec"]), "the update does not reach the broken pod"))
        await_updater("waiting for db-0")
        cluster.client.await_write()
        expect(all(pods()[name] == before[name] for name in ("db-1", "db-2")), "the update has taken a second member")

        repair = {"name": "repair", "image": IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql"}],
                  "command": ["sed", "-i", 's/^name = "broken"/name = "db-0"/; s/^name = "other"$/name = "db"/', config], **RESTRICTED}
        run("helm", "upgrade", "db", CHART, "--reuse-values", "--set-json", f"initContainers={json.dumps([repair])}", "--wait")


def options(cluster: Kubernetes) -> None:
    directory = tempfile.mkdtemp()
    shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout key -out crt\n"
          "kubectl create secret tls tls --key key --cert crt", Path(directory))
    mount = {"name": "notes", "mountPath": "/notes"}
    sidecar = {"name": "sidecar", "image": IMAGE, "volumeMounts": [mount], **RESTRICTED,
               "command": ["bash", "-c", "trap exit TERM; echo written >/notes/note; sleep infinity & wait"]}
    values = {"tls": {"secretName": "tls"}, "postgres": {"rules": ["local all all trust", "hostssl all all all scram-sha-256"]},
              "extraVolumes": [{"name": "notes", "emptyDir": {}}], "extraVolumeMounts": [mount], "sidecars": [sidecar],
              "extraEnv": [{"name": "NOTE", "value": "/notes/note"}], "initContainers": []}
    with cluster.step("add TLS, rules, a volume and a sidecar", promotions=1):
        run("helm", "upgrade", "db", CHART, "--reuse-values", "--values", "-", "--wait", stdin=json.dumps(values))
    expect(cluster.query("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == [True], "the session has no TLS")
    plain = run("psql", f"host={cluster.primary_address[0]} user=postgres sslmode=disable", "-wc", "SELECT", check=False)
    expect("no pg_hba.conf entry" in plain.stderr, f"the rules are not in effect: {plain.stderr}")
    expect(run(*cluster.exec_prefix("db-0"), "sh", "-c", 'cat "$NOTE"').stdout == "written\n", "the sidecar's volume is missing")


def restart_all(cluster: Kubernetes) -> None:
    with cluster.step("delete all pods"):
        kubectl("delete", "pods", "--all")
    with cluster.step("uninstall and install"):
        password = cluster.password
        uninstall()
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


def start_over(cluster: Kubernetes) -> None:
    uninstall(cluster.release)
    kubectl("delete", "pvc", "--all")
    kubectl("delete", "secret", "db")
    cluster.client.acknowledged.clear()


def upgrade_and_restore(cluster: Kubernetes) -> None:
    """Follows the guide."""
    directory = images.source()
    add_volumes(1, "ReadWriteMany")
    create("PersistentVolumeClaim", {"name": "backup"}, {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}})
    with cluster.step("upgrade from 17 to 18"):
        shell("tag=new\n" + commands_of(GUIDE, "Major upgrade"), directory)
    expect(cluster.query("SHOW server_version")[0].startswith("18."), "the version is not 18")
    with cluster.step("archive, and take a backup", promotions=1):
        shell(commands_of(GUIDE, "Back up"), directory)
    with cluster.step("restore to a point in time"):
        count = len(cluster.client.acknowledged)
        target = cluster.query("SELECT clock_timestamp()::text")[0]
        cluster.query("CREATE TABLE mistake ()")
        cluster.query("SELECT pg_switch_wal()")
        shell(f"target='{target}'\n" + commands_of(GUIDE, "Restore"), directory)
        del cluster.client.acknowledged[count:]
        cluster.connect("restored")
    expect(cluster.query("SELECT to_regclass('mistake')") == [None], "the restore went beyond its target")
    start_over(cluster)
    cluster.install()


def earlier_release(cluster: Kubernetes) -> None:
    chart = images.earlier_release()
    load(images.EARLIER_IMAGE)
    start_over(cluster)
    values = {**VALUES, "image": {**VALUES["image"], "tag": images.EARLIER_IMAGE.split(":")[1]}}
    run("helm", "install", "db", str(chart), "--values", "-", "--wait", stdin=json.dumps(values))
    cluster.connect("db")
    with cluster.step("upgrade a release of 0.6.0", promotions=1):
        run("helm", "upgrade", "db", CHART, "--reuse-values", "--set", "image.tag=old", "--wait")
        cluster.healthy_members()


def argo_cd(cluster: Kubernetes) -> None:
    """Argo CD runs the hooks of an upgrade before every synchronization, also the first, and then applies the rendered objects."""
    start_over(cluster)
    for number in ("first", "second"):
        values = json.dumps({**VALUES, "existingSecret": "db", "podAnnotations": {"synchronization": number}})
        hook, objects = (run("helm", "template", "db", CHART, "--values", "-", option, stdin=values).stdout
                         for option in ("--show-only=templates/remove-members.yaml", "--no-hooks"))
        kubectl("create", "--filename", "-", stdin=hook)
        kubectl("wait", "--for", "condition=Complete", "--timeout", "2m", "job/db-remove-members")
        kubectl("delete", "job/db-remove-members")
        if number == "first":
            kubectl("create", "secret", "generic", "db", "--from-literal=secret=0123456789abcdef", "--from-literal=password=password")
        kubectl("apply", "--filename", "-", stdin=objects)
        kubectl("rollout", "status", "deployment/db-updater")
        cluster.connect("db")
        cluster.healthy_members()
    with cluster.step("write after two synchronizations", NONE):
        pass


# The last case leaves a cluster that Helm does not know.
CASES = [deleted_pod, rolling_update, updater, failed_update, drain, member_down, restart_all, lost_volume, scaling, refused_scaling,
         options, upgrade_and_restore, earlier_release, argo_cd]
