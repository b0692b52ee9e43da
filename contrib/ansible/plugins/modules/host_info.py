"""The module pgfo.cluster.host_info."""

from __future__ import annotations

import os
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from ansible_collections.pgfo.cluster.plugins.module_utils.instances import instances, major_of, programs_by_version
from ansible_collections.pgfo.cluster.plugins.module_utils.members import Member, members, value, values
from ansible_collections.pgfo.cluster.plugins.module_utils.program import PROGRAM, Module

DOCUMENTATION = """
module: host_info
short_description: Describes a host and its view of the cluster
description:
  - Asks the host's daemon, if it has one.
author: The pgfo maintainers
options:
  cluster:
    description: The cluster. The host may have members of other clusters too.
    type: str
    required: true
  host:
    description: The host's name in the inventory.
    type: str
    required: true
  name:
    description: The name of the member, unless the daemon has one already.
    type: str
    required: true
  address:
    description: The address at which the other members reach this host.
    type: str
    required: true
  directories:
    description: The data directories that the operator has chosen, by command. With this option, the module lists the instances.
    type: dict
  wait_for:
    description:
      - What a member waits for before it answers. With C(standbys), it waits until no cluster of the host has obstacles.
      - C(health) is the same, but on a host with several members, every fault is an obstacle.
    type: str
    choices: [primary, standbys, health]
    default: primary
  timeout:
    description: How many seconds it waits at most.
    type: int
    default: 0
"""

RETURN = """
host: {description: The given host., type: str, returned: always}
name: {description: The member's name., type: str, returned: always}
address: {description: The given address., type: str, returned: always}
has_pgfo: {description: Whether pgfo is installed., type: bool, returned: always}
versions: {description: The major versions of PostgreSQL's server that are installed., type: list, returned: always}
is_configured: {description: Whether the host has a pgfo.toml of the cluster., type: bool, returned: always}
config: {description: That file., type: str, returned: always}
port: {description: "The member's port, if the host has other members.", type: int, returned: always}
http_listen: {description: "Its value of http.listen, or an empty string.", type: str, returned: always}
http_port: {description: "The port of its HTTP server, if the host has other members.", type: int, returned: always}
others: {description: The host's members of other clusters. Their roles are unknown with C(wait_for=primary)., type: list, returned: always}
is_primary: {description: Whether the host is the primary now., type: bool, returned: always}
has_authority: {description: Whether the host can sign invitations., type: bool, returned: always}
takes_commands: {description: Whether the host is a data member that reaches a primary., type: bool, returned: always}
manages_pgbouncer: {description: Whether pgfo manages a PgBouncer on the host., type: bool, returned: always}
pgbouncer_servers: {description: The servers to which that PgBouncer can lead., type: list, returned: always}
members: {description: The current members by name., type: dict, returned: always}
passive: {description: The passive locations., type: list, returned: always}
stopped: {description: The members whose PostgreSQL is down., type: list, returned: always}
obstacles: {description: The reasons why a cluster cannot spare a member., type: list, returned: always}
system_id: {description: The system identifier of the cluster's data., type: str, returned: always}
replication: {description: The replication mode in force., type: dict, returned: always}
directories: {description: The given directories without symbolic links., type: dict, returned: always}
instances: {description: The PostgreSQL instances of the host that belong to no other cluster., type: list, returned: always}
"""

POOLER = Path("/etc/pgbouncer/pgfo")


def has_authority(member: Member) -> bool:
    key, own, trusted = (member.config.parent / name for name in ("authority/ca.key", "authority/ca.crt", "tls/ca.crt"))
    return all(file.exists() for file in (key, own, trusted)) and own.read_bytes().strip() in trusted.read_bytes()


def reaches_primary(status: dict[str, Any]) -> bool:
    return bool(status.get("primary")) and not status["out_of_touch"]


def obstacles(status: dict[str, Any], name: str) -> list[str]:
    """The cluster is not healthy while the members run different versions, so a rolling change waits only for these."""
    if not reaches_primary(status):
        return [f"{name} reaches no primary" if status else f"no daemon answers on {name}"]
    faults = [it["what"] for it in status["faults"] if it["kind"] in ("not-heard", "cannot-vote", "postgres-down", "not-streaming")]
    return faults or [f"{it['name']} does not stream" for it in status["members"] if it["role"] == "standby" and it["state"] != "streaming"]


def ask(module: Module, member: Member, *command: str) -> dict[str, Any]:
    return module.pgfo([*command, "--config", str(member.config)]).result if Path(PROGRAM).exists() else {}


def all_obstacles(statuses: dict[str, dict[str, Any]], name: str, needs_health: bool) -> list[str]:
    """Returns the obstacles of the clusters in `statuses`, and names the cluster if there are several."""
    if len(statuses) == 1:
        return obstacles(*statuses.values(), name)
    found = []
    for cluster, status in statuses.items():
        reasons = obstacles(status, name)
        if needs_health and not reasons and status["health"] != "healthy":
            reasons = status["complaints"] or [f"its health is {status['health']}"]
        found += [f"in the cluster {cluster}, {reason}" for reason in reasons]
    return found


def claims(module: Module, member: Member) -> dict[str, Any]:
    """Returns the ports and the virtual address of a member. Only its effective settings include those of `pgfo set`."""
    command = [PROGRAM, "daemon", "--check", "--config", str(member.config)]
    text = module.run_command(command, expand_user_and_vars=False)[1] if Path(PROGRAM).exists() else ""
    text = text or member.config.read_text(errors="replace")
    addresses = dict(zip(values(text, "member", "name"), values(text, "member", "address")))

    def port(address: str) -> int | None:
        return int(match[1]) if (match := re.search(r"(?:^|:)([0-9]+)$", address)) else None

    return {
        "port": port(value(text, "node", "listen") or addresses.get(value(text, "node", "name"), "")),
        "http_port": port(value(text, "http", "listen")),
        "http_listen": value(text, "http", "listen"),
        "vip": value(text, "vip", "address").partition("/")[0],
    }


def describe_other(module: Module, member: Member, status: dict[str, Any]) -> dict[str, Any]:
    major = None
    with suppress(OSError, ValueError):
        major = major_of(Path(member.data_directory)) if member.data_directory else None
    return {
        "cluster": member.cluster,
        "directory": member.data_directory,
        "major": major,
        "is_primary": reaches_primary(status) and status["primary"] == status["member"],
        "has_standby": any(it["role"] == "standby" for it in status.get("members", [])),
        **claims(module, member),
    }


def pgbouncer_servers() -> list[str]:
    texts = (file.read_text(errors="replace") for file in POOLER.glob("*.ini"))
    return sorted({":".join(server) for text in texts for server in re.findall(r"\bhost=(\S+) port=([0-9]+)$", text, re.MULTILINE)})


def main() -> None:
    module = Module(
        **{key: {"type": "str", "required": True} for key in ("cluster", "host", "name", "address")},
        directories={"type": "dict"},
        wait_for={"type": "str", "choices": ["primary", "standbys", "health"], "default": "primary"},
        timeout={"type": "int", "default": 0},
    )
    cluster, wait_for, found = module.params["cluster"], module.params["wait_for"], members()
    own = next((member for member in found if member.cluster == cluster), None)
    others = [member for member in found if member is not own]
    has_pgfo, deadline = Path(PROGRAM).exists(), time.monotonic() + module.params["timeout"]
    while True:
        statuses = {cluster: {}, **{it.cluster: ask(module, it, "status") for it in found if it is own or wait_for != "primary"}}
        status = statuses[cluster]
        name = status.get("member", module.params["name"])
        reasons = all_obstacles(statuses, name, wait_for == "health")
        is_ready = reaches_primary(status) if wait_for == "primary" else not reasons
        if is_ready or not (has_pgfo and own) or time.monotonic() >= deadline:
            break
        time.sleep(1)
    listed = ask(module, own, "member", "list") if own else {}
    current = {member["name"]: member for member in listed.get("members", []) if not member["removed"]}
    directories = {command: path and os.path.realpath(path) for command, path in (module.params["directories"] or {}).items()}
    taken = [Path(member.data_directory).resolve() for member in others if member.data_directory]
    own_claims = claims(module, own) if own else {}
    module.finish(
        changed=False,
        host=module.params["host"],
        name=name,
        address=module.params["address"],
        has_pgfo=has_pgfo,
        versions=sorted(programs_by_version()),
        is_configured=bool(own),
        config=str(own.config) if own else "",
        port=own_claims.get("port") if others else None,
        http_port=own_claims.get("http_port") if others else None,
        http_listen=own_claims.get("http_listen", ""),
        others=[describe_other(module, member, statuses.get(member.cluster, {})) for member in others],
        is_primary=reaches_primary(status) and status["primary"] == name,
        has_authority=bool(own and has_authority(own)),
        takes_commands=reaches_primary(status) and bool(current.get(name, {}).get("conninfo")),
        manages_pgbouncer=POOLER.exists(),
        pgbouncer_servers=pgbouncer_servers(),
        members=current,
        passive=listed.get("passive", []),
        stopped=[it["member"] for it in status.get("faults", []) if it["kind"] == "postgres-down" and it.get("member")],
        obstacles=reasons,
        system_id=status.get("system_identifier"),
        replication={key: (status.get("replication") or {}).get(key) for key in ("mode", "policy", "standbys", "confirm")},
        directories=directories,
        instances=instances(list(directories.values()), bool(own), taken) if directories else [],
    )


if __name__ == "__main__":
    main()
