"""The cases for compose.yaml, with podman as the engine."""

import contextlib
import os
import subprocess
from pathlib import Path
from urllib.parse import quote

from harness import IMAGE, NEXT_IMAGE, NONE, ONE, Cluster, eventually, expect, run

# podman 4.3 gives Compose's containers no time to stop, so every command that stops one passes Docker's default.
TIMEOUT = ("--timeout", "10")


def compose(*arguments: str) -> str:
    return run("docker-compose", "--project-name", "test", "--file", "compose.yaml", *arguments).stdout


def up(*arguments: str) -> None:
    compose("up", "--detach", "--pull", "never", "--no-build", *TIMEOUT, *arguments)


def container(service: str) -> str:
    return f"test-{service}-1"


def inspect(service: str, field: str) -> str:
    return run("podman", "inspect", "--format", "{{" + field + "}}", container(service)).stdout.strip()


class Compose(Cluster):
    members = ["node1", "node2", "witness"]
    primary_address = ("127.0.0.1", 5432)
    password = "a password's $pecial characters"

    def create(self) -> None:
        if not Path("/run/podman.sock").exists():
            with open("/var/log/podman.log", "w") as log:
                subprocess.Popen(["podman", "system", "service", "--time", "0", os.environ["DOCKER_HOST"]], stdout=log, stderr=log)
        os.environ.update(PGFO_IMAGE=IMAGE, PGFO_PORT="5432", POSTGRES_PASSWORD=self.password)
        eventually(lambda: compose("ps"))
        up()
        eventually(self.healthy)
        eventually(lambda: self.query("CREATE TABLE IF NOT EXISTS written (id bigint PRIMARY KEY)"))

    def destroy(self) -> None:
        compose("down", "--volumes", *TIMEOUT)

    def exec_prefix(self, member: str) -> list[str]:
        return ["podman", "exec", container(member)]

    def logs(self) -> str:
        return compose("ps", "--all") + compose("logs", "--no-color")


def guide(cluster: Compose) -> None:
    """Runs steps 2 to 5 of "From nothing to a failover" in docs/containers.md."""
    def sql(statement: str) -> str:
        return compose("exec", "-T", "proxy", "psql", f"postgresql://postgres:{quote(cluster.password)}@localhost", "-c", statement)

    cluster.move_primary("node1")
    with cluster.step("follow the guide"):
        expect("healthy" in compose("exec", "-T", "node1", "pgfo", "status"), "the cluster is not healthy")
        sql("CREATE TABLE t AS SELECT 'still here' AS note")
        compose("kill", "node1")
        expect("still here" in eventually(lambda: sql("TABLE t")), "the row is missing")
        expect("node2" in compose("exec", "-T", "node2", "pgfo", "explain"), "the explanation does not name the new primary")
        compose("start", "node1")


def stop(cluster: Compose) -> None:
    with cluster.step("stop the primary", ONE) as primary:
        compose("stop", *TIMEOUT, primary)
        expect(inspect(primary, ".State.ExitCode") == "0", "the container did not stop cleanly")
        cluster.client.await_write()
        compose("start", primary)


def kill(cluster: Compose) -> None:
    with cluster.step("kill the primary") as primary:
        compose("kill", primary)
        cluster.client.await_write()
        compose("start", primary)


def pause(cluster: Compose) -> None:
    """Freezes the processes as `docker pause` does. podman cannot, because these containers have no control group."""
    with cluster.step("pause the primary") as primary:
        first = inspect(primary, ".State.Pid")
        group = Path("/sys/fs/cgroup/paused")
        group.mkdir(exist_ok=True)
        (group / "cgroup.freeze").write_text("1")

        def freeze() -> None:
            frozen = set((group / "cgroup.procs").read_text().split())
            running = set(run("pgrep", "--ns", first, "--nslist", "pid").stdout.split()) - frozen
            for pid in running:
                with contextlib.suppress(ProcessLookupError):
                    (group / "cgroup.procs").write_text(pid)
            expect(not running, f"these processes were not frozen yet: {running}")

        try:
            eventually(freeze)
            cluster.client.await_write()
        finally:
            (group / "cgroup.freeze").write_text("0")


def down_and_up(cluster: Compose) -> None:
    for member in ("node1", "node2"):
        cluster.move_primary(member)
        with cluster.step(f"down and up, primary {member}"):
            compose("down", *TIMEOUT)
            up()


def lost_volume(cluster: Compose) -> None:
    for member in cluster.members:
        if member != "witness":
            cluster.move_primary(member)
        with cluster.step(f"kill {member} and lose its volume", NONE if member == "witness" else None):
            compose("kill", member)
            compose("rm", "--force", "--stop", member)
            run("podman", "volume", "rm", f"test_{member}")
            # With podman 4.3, `up` would also recreate the unchanged containers.
            up("--no-recreate")
    cluster.move_primary("node1")
    with cluster.step("down, lose the volume of primary node1, and up"):
        compose("down", *TIMEOUT)
        run("podman", "volume", "rm", "test_node1")
        up()


def upgrade(cluster: Compose) -> None:
    def expect_image() -> None:
        for member in cluster.members:
            expect(inspect(member, ".ImageName") == os.environ["PGFO_IMAGE"], f"{member} has the previous image")

    with cluster.step("change the image, one member at a time", ONE) as primary:
        os.environ["PGFO_IMAGE"] = NEXT_IMAGE
        for member in sorted(cluster.members, key=lambda name: name == primary):
            up("--no-deps", member)
            eventually(cluster.healthy)
        expect_image()
    with cluster.step("change the image of all members at once"):
        os.environ["PGFO_IMAGE"] = IMAGE
        up()
        expect_image()


CASES = [guide, stop, kill, pause, down_and_up, lost_volume, upgrade]
