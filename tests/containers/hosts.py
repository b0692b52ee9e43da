"""The cases for compose.host.yaml. Each host is a project with its own network, and the others reach only its published ports."""

import json
import re
import shutil
import tempfile
from pathlib import Path

import images
from harness import IMAGE, NONE, Cluster, commands_of, eventually, expect, run, shell

*SETTINGS, UP = commands_of("docs/containers.md", "One member per host").splitlines()


class Hosts(Cluster):
    members = ["node1", "node2", "witness"]
    password = "PASSWORD"

    def create(self) -> None:
        self.directories = {member: Path(tempfile.mkdtemp()) for member in self.members}
        images.with_docker()
        self.place(11, 12, 13)
        shell("".join(f"(cd {it} && {UP}) & pids+=($!)\n" for it in self.directories.values()) + "for p in ${pids[@]}; do wait $p; done")
        eventually(self.healthy)
        eventually(lambda: self.query("CREATE TABLE IF NOT EXISTS written (id bigint PRIMARY KEY)"))

    def place(self, *numbers: int) -> None:
        """Writes the guide's settings for hosts whose addresses end with these numbers."""
        self.addresses = {member: f"192.0.2.{number}" for member, number in zip(self.members, numbers)}
        self.primary_address = (self.addresses["witness"], 5000)
        script = re.sub(r"10\.0\.0\.(\d)", lambda it: f"192.0.2.{numbers[int(it[1]) - 1]}", "\n".join(SETTINGS))
        for member, directory in self.directories.items():
            self.address("replace", member)
            shutil.copy("compose.host.yaml", directory)
            shell(script, directory)
            self.set(member, COMPOSE_PROJECT_NAME=member, PGFO_IMAGE=IMAGE, PGFO_NAME=member, PGFO_ADDRESS=self.addresses[member],
                     PGFO_SECRET="0123456789abcdef")

    def set(self, member: str, **variables: str) -> None:
        with (self.directories[member] / ".env").open("a") as file:
            file.writelines(f"{name}={value}\n" for name, value in variables.items())

    def address(self, action: str, member: str) -> None:
        run("ip", "address", action, f"{self.addresses[member]}/32", "dev", "uplink")

    def compose(self, command: str, *members: str) -> str:
        return "".join(run("docker-compose", *command.split(), cwd=self.directories[it]).stdout for it in members or self.members)

    def destroy(self) -> None:
        images.remove_containers()

    def exec_prefix(self, member: str) -> list[str]:
        return ["docker", "exec", f"{member}-member-1"]

    def logs(self) -> str:
        return "".join(run("docker-compose", "logs", "--no-color", cwd=it, check=False).stdout for it in self.directories.values())

    def await_recorded(self) -> None:
        """Waits until the member list has the addresses, and no member has a move or a hint left."""
        for member, address in self.addresses.items():
            eventually(lambda: expect(re.search(rf"{member} .* {address}:", self.pgfo(member, "member", "list")), f"{member} is elsewhere"))
            eventually(lambda: run(*self.exec_prefix(member), "test", "!", "-e", "/var/lib/postgresql/pgfo/main.moves.json"))
            expect("[[member]]" not in eventually(lambda: self.pgfo(member, "status")), f"{member} shows a hint about its sections")


def lost_host(cluster: Hosts) -> None:
    for title, is_replaced in (("lose the primary's host", False), ("lose it for good, and replace it", True)):
        with cluster.step(title) as primary:
            cluster.address("delete", primary)
            cluster.compose("kill", primary)
            eventually(lambda: expect(json.loads(cluster.pgfo("witness", "member", "list", "--json"))["primary"] not in (primary, None),
                                      "no other member has taken over"))
            if is_replaced:
                cluster.compose("down --volumes", primary)
            cluster.client.await_write()
            cluster.address("add", primary)
            cluster.compose("up --detach", primary)


def new_addresses(cluster: Hosts) -> None:
    for title, stop, numbers in (("move all hosts", "down", (21, 22, 23)), ("crash, and exchange the addresses", "kill", (22, 23, 21))):
        with cluster.step(title):
            cluster.compose(stop)
            for member in cluster.members:
                cluster.address("delete", member)
            cluster.place(*numbers)
            cluster.compose("up --detach")
            cluster.await_recorded()


def mistyped_address(cluster: Hosts) -> None:
    cluster.move_primary("node1")
    with cluster.step("mistype an address, and correct it", NONE):
        cluster.set("node2", PGFO_MEMBERS=f"node1=192.0.2.1,node2={cluster.addresses['node2']}")
        cluster.compose("up --detach", "node2")
        eventually(lambda: expect("node1 keeps the address" in cluster.faults("node2"), "the status does not report the address"))
        cluster.set("node2", PGFO_MEMBERS="node1={node1},node2={node2}".format(**cluster.addresses))
        cluster.compose("up --detach", "node2")


def added_hosts(cluster: Hosts) -> None:
    """A name from --add-host takes precedence over DNS, in which it leads to the proxy itself."""
    names = [f"--add-host=db-{it}:{cluster.addresses[it]} --network-alias=db-{it}" for it in ("node1", "node2")]
    shell(f"docker run -d --name added --network witness_default {' '.join(names)} -e PGFO_MEMBERS=a=db-node1:7654,db-node2 {IMAGE} proxy")
    for member in ("node2", "node1"):
        cluster.move_primary(member)
        eventually(lambda: run("docker", "exec", "added", "entrypoint", "health"), 30)
    run("docker", "rm", "--force", "added")


CASES = [lost_host, new_addresses, mistyped_address, added_hosts]
