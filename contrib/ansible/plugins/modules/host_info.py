"""The module pgfo.cluster.host_info."""

from __future__ import annotations

from glob import glob
from pathlib import Path
from typing import Any

from ansible_collections.pgfo.cluster.plugins.module_utils.program import PROGRAM, Module

DOCUMENTATION = """
module: host_info
short_description: Describes a host and its view of the cluster
description:
  - Asks the host's daemon, if it has one.
author: The pgfo maintainers
options:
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
"""

RETURN = """
host: {description: The given host., type: str, returned: always}
name: {description: The member's name., type: str, returned: always}
address: {description: The given address., type: str, returned: always}
has_pgfo: {description: Whether pgfo is installed., type: bool, returned: always}
has_postgres: {description: Whether PostgreSQL's server is installed., type: bool, returned: always}
is_configured: {description: Whether the host has a pgfo.toml., type: bool, returned: always}
is_primary: {description: Whether the host is the primary now., type: bool, returned: always}
has_authority: {description: Whether the host can sign invitations., type: bool, returned: always}
members: {description: The current members by name., type: dict, returned: always}
"""

DIRECTORY = Path("/etc/pgfo")


def has_authority() -> bool:
    key, own, trusted = (DIRECTORY / name for name in ("authority/ca.key", "authority/ca.crt", "tls/ca.crt"))
    return all(file.exists() for file in (key, own, trusted)) and own.read_bytes().strip() in trusted.read_bytes()


def main() -> None:
    module = Module(**{key: {"type": "str", "required": True} for key in ("host", "name", "address")})
    has_pgfo, is_configured = Path(PROGRAM).exists(), (DIRECTORY / "pgfo.toml").exists()
    status: dict[str, Any] = {}
    listed: dict[str, Any] = {}
    if has_pgfo and is_configured:
        status, listed = module.pgfo(["status"]).result, module.pgfo(["member", "list"]).result
    name = status.get("member", module.params["name"])
    module.finish(
        changed=False,
        host=module.params["host"],
        name=name,
        address=module.params["address"],
        has_pgfo=has_pgfo,
        has_postgres=bool(glob("/usr/lib/postgresql/*/bin/initdb") + glob("/usr/pgsql-*/bin/initdb")),
        is_configured=is_configured,
        is_primary=status.get("primary") == name and not status.get("out_of_touch"),
        has_authority=has_authority(),
        members={member["name"]: member for member in listed.get("members", []) if not member["removed"]},
    )


if __name__ == "__main__":
    main()
