"""The cases for a running cluster of compose.yaml, on Docker and on podman."""

import os
import subprocess

import images
from harness import IMAGE, NEXT_IMAGE, NONE, ONE, Cluster, eventually, expect, run
from project import Project

# podman 4.3 gives Compose's containers no time to stop, so every command that stops one passes Docker's default.
TIMEOUT = ("--timeout", "10")


class Compose(Project, Cluster):
    members = ["node1", "node2", "witness"]
    primary_address = ("127.0.0.1", 5432)
    password = "a password's $pecial characters"

    def prepare(self) -> None:
        images.with_docker()

    def create(self) -> None:
        self.prepare()
        self.reset()
        os.environ.update(PGFO_IMAGE=IMAGE, POSTGRES_PASSWORD=self.password)
        self.up()
        eventually(self.healthy)
        eventually(lambda: self.query("CREATE TABLE IF NOT EXISTS written (id bigint PRIMARY KEY)"))

    def up(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.compose("up", "--detach", "--pull", "never", "--no-build", *TIMEOUT, *arguments, check=check)

    def exec_prefix(self, member: str) -> list[str]:
        return [self.engine, "exec", f"pgfo-{member}-1"]

    def edit(self, **service: object) -> None:
        """Gives both data members these keys in the Compose file."""
        self.override({"services": {"node1": service, "node2": service}})


class Podman(Compose):
    engine = "podman"

    def prepare(self) -> None:
        images.with_podman()


def stop(cluster: Compose) -> None:
    with cluster.step("stop the primary", ONE) as primary:
        cluster.compose("stop", *TIMEOUT, primary)
        expect(cluster.inspect(primary, ".State.ExitCode") == "0", "the container did not stop cleanly")
        cluster.client.await_write()
        cluster.compose("start", primary)


def kill(cluster: Compose) -> None:
    with cluster.step("kill the primary") as primary:
        cluster.compose("kill", primary)
        cluster.client.await_write()
        cluster.compose("start", primary)


def pause(cluster: Compose) -> None:
    with cluster.step("pause the primary") as primary:
        cluster.compose("pause", primary)
        cluster.client.await_write()
        cluster.compose("unpause", primary)


def down_and_up(cluster: Compose) -> None:
    for member in ("node1", "node2"):
        cluster.move_primary(member)
        with cluster.step(f"down and up, primary {member}"):
            cluster.compose("down", *TIMEOUT)
            cluster.up()


def lost_volume(cluster: Compose) -> None:
    for member in cluster.members:
        if member != "witness":
            cluster.move_primary(member)
        with cluster.step(f"kill {member} and lose its volume", NONE if member == "witness" else None):
            cluster.compose("kill", member)
            cluster.compose("rm", "--force", "--stop", member)
            run(cluster.engine, "volume", "rm", f"pgfo_{member}")
            # With podman 4.3, `up` would also recreate the unchanged containers.
            cluster.up("--no-recreate")
    cluster.move_primary("node1")
    with cluster.step("down, lose the volume of primary node1, and up"):
        cluster.compose("down", *TIMEOUT)
        run(cluster.engine, "volume", "rm", "pgfo_node1")
        cluster.up()


def upgrade(cluster: Compose) -> None:
    def expect_image() -> None:
        for member in cluster.members:
            expect(cluster.inspect(member, ".Config.Image") == os.environ["PGFO_IMAGE"], f"{member} has the previous image")

    with cluster.step("change the image, one member at a time", ONE) as primary:
        os.environ["PGFO_IMAGE"] = NEXT_IMAGE
        for member in sorted(cluster.members, key=lambda name: name == primary):
            cluster.up("--no-deps", member)
            eventually(cluster.healthy)
        expect_image()
    with cluster.step("change the image of all members at once"):
        os.environ["PGFO_IMAGE"] = IMAGE
        cluster.up()
        expect_image()


def commands(cluster: Compose) -> None:
    """The root file system is read-only, and Docker gives it no /tmp."""
    with cluster.step("run the commands without further options") as primary:
        standby = "node2" if primary == "node1" else "node1"
        for command in (
            "check", "explain", "incident list", "replay", "events", "member list", "config diff", "haproxy", "daemon --check", "reload",
            "config set work_mem=8MB", "config reset work_mem", "config sync --yes", "postgres reload", "timing", "replication",
            "set failover.lag_max=32MB", "pause --for 1m", "resume", "rotate password", "acknowledge",
        ):
            said = cluster.pgfo(standby, *command.split())
            expect("Read-only file system" not in said, f"pgfo {command}: {said}")
        cluster.pgfo(standby, "rejoin", "--rebuild")
        for command in ("check", "explain"):
            eventually(lambda: cluster.pgfo("witness", command))
        run(*cluster.exec_prefix(primary), "test", "-s", "/usr/share/doc/pgfo/runbook.md")
        run(*cluster.exec_prefix(primary), "psql", "--command", "SELECT")


def limits(cluster: Compose) -> None:
    with cluster.step("raise max_connections"):
        cluster.edit(command=["postgres", "-N", "200"])
        cluster.up("--wait")
    with cluster.step("lower it again"):
        cluster.edit()
        cluster.up("--wait")
    expect(cluster.query("SHOW max_connections") == ["200"], "the limit was not kept")
    eventually(lambda: expect("max_connections" in cluster.pgfo("node1", "status"), "the status does not mention the limit"))
    with cluster.step("apply it with a restart"):
        cluster.pgfo("node1", "restart", "--all")
    expect(cluster.query("SHOW max_connections") == ["100"], "the limit was not lowered")
    with cluster.step("lower it with pgfo config set, and restart"):
        cluster.pgfo("node1", "config", "set", "max_connections=80")
        cluster.compose("restart", *TIMEOUT)
    with cluster.step("apply that with a restart"):
        cluster.pgfo("node1", "restart", "--all")
    expect(cluster.query("SHOW max_connections") == ["80"], "the limit was not lowered")


def mistakes(cluster: Compose) -> None:
    """Compose replaces both data members at once, so neither may stay down."""
    with cluster.step("set a valid option"):
        cluster.edit(command=["postgres", "--maintenance-work-mem=70MB"])
        cluster.up("--wait")
    with cluster.step("make mistakes, and correct them"):
        for service, words in (
            ({"command": ["postgres", "-c", "shared_buffers=plenty"]}, ["shared_buffers"]),
            ({"command": ["-c", "wal_level=minimal"], "environment": {"PGFO_TIMING": "quick", "PGPORT": 5433, "PGDATA": "/data"}},
             ["wal_level", "PGFO_TIMING", "keeps its port"]),
        ):
            cluster.edit(**service)
            cluster.up()
            cluster.client.await_write()
            eventually(lambda: expect(all(word in cluster.faults("node1") for word in words), cluster.faults("node1")))
            expect(eventually(lambda: cluster.query("SHOW maintenance_work_mem")) == ["70MB"], "the previous settings were not kept")
            expect(run(*cluster.exec_prefix("node1"), "entrypoint", "health", check=False).returncode == 1, "the container is healthy")
        cluster.edit()
        cluster.up()


def own_files(cluster: Compose) -> None:
    directory = cluster.directory / "config"
    directory.mkdir(exist_ok=True)
    directory.chmod(0o755)
    settings = "listen_addresses = '*'\r\nport = 5432\r\nunix_socket_directories = '/var/run/postgresql'\r\ninclude 'more.conf'\r\n"
    (directory / "postgresql.conf").write_text(settings)
    (directory / "more.conf").write_text("lock_timeout = 7s\nidle_session_timeout = 1h")
    rules = "local all all trust\nhost all postgres all scram-sha-256\nhost all all all reject\n"
    (directory / "pg_hba.conf").write_text(rules)
    options = "-c config_file=/config/postgresql.conf -c hba_file=/config/pg_hba.conf -c idle_session_timeout=2h -h 0.0.0.0"
    with cluster.step("use your own configuration and rules"):
        cluster.edit(command=["postgres", *options.split()], volumes=["./config:/config:ro"])
        cluster.up("--wait")
    shown = "SELECT current_setting('lock_timeout') || current_setting('idle_session_timeout') || (SELECT auth_method " \
            "FROM pg_hba_file_rules ORDER BY line_number DESC LIMIT 1)"
    expect(cluster.query(shown) == ["7s2hreject"], f"the files are not in effect: {cluster.query(shown)}")
    with cluster.step("reload an edited file", NONE):
        (directory / "more.conf").write_text("lock_timeout = 8s")
        for member in ("node1", "node2"):
            cluster.compose("exec", member, "entrypoint", "reload")
        eventually(lambda: expect(cluster.query(shown) == ["8s2hreject"], "the edit is not in effect"))
    with cluster.step("crash after the reload") as primary:
        run("kill", "-KILL", cluster.inspect(primary, ".State.Pid"))
        eventually(lambda: expect(cluster.inspect(primary, ".RestartCount") == "1", "Docker does not restart the member"))
    with cluster.step("rebuild the standby, and switch over to it") as primary:
        standby = "node2" if primary == "node1" else "node1"
        cluster.pgfo(standby, "rejoin", "--rebuild")
        cluster.move_primary(standby)
    expect(cluster.query(shown) == ["8s2hreject"], "the rebuilt member has other settings")
    with cluster.step("do without them"):
        cluster.edit()
        cluster.up("--wait")
    expect(cluster.query(shown) == ["00scram-sha-256"], f"the files are still in effect: {cluster.query(shown)}")


CASES = [stop, kill, pause, commands, down_and_up, lost_volume, upgrade, own_files, mistakes, limits]
# Without control groups, podman cannot pause a container, and without systemd it runs no health check.
PODMAN_CASES = [stop, kill, commands, upgrade]
