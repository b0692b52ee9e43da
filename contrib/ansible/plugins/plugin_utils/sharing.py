"""Keeps a cluster apart from the other clusters on its hosts."""

from __future__ import annotations

import re
from itertools import count
from typing import Any

from ansible_collections.pgfo.cluster.plugins.plugin_utils.host import Host, joined
from ansible_collections.pgfo.cluster.plugins.plugin_utils.variables import DEFAULT_CLUSTER, HAPROXY_PORTS, Invalid, option

PEER_PORT = 7654
ANY_ADDRESS = {"", "*", "0.0.0.0", "::"}


def migrated_cluster(members: list[dict[str, Any]], migrate_from: set[str]) -> str | None:
    """Returns the cluster that was migrated from one of an inventory's files. It may have its former name in place of pgfo_cluster."""
    return next((member["cluster"] for member in members if member["migrated_from"] in migrate_from), None)


def unnamed_cluster(members: list[dict[str, Any]], migrate_from: set[str]) -> str:
    """Returns the cluster of an inventory without pgfo_cluster that has migrated none."""
    names = sorted({member["cluster"] for member in members if not (migrate_from and member["migrated_from"])})
    if DEFAULT_CLUSTER in names or not names:
        return DEFAULT_CLUSTER
    if len(names) > 1:
        raise Invalid(f"is not set, but the hosts have the clusters {joined(names)}. Set it to one of them, or to the name of a new one.")
    return names[0]


def port_of(address: str) -> int | None:
    match = re.fullmatch(r"(?:(?:\[.*\]|[^:]*):)?([0-9]+)", address)
    return int(match[1]) if match else None


def taken_ports(host: Host) -> dict[int, str]:
    """Returns the ports of the host's other members, with their clusters."""
    return {other[key]: other["cluster"] for other in host.seen["others"] for key in ("port", "http_port") if other[key]}


def peer_address(host: Host, listed: dict[str, Any]) -> str:
    """Returns a member's address with its port. Only the new host knows which port is free, and the inviting one needs it."""
    address, taken = str(host.seen["address"]), taken_ports(host)
    # A member keeps its port, also on a new host, so that the clusters of a lost host can return in any order.
    former = port_of(listed.get(host.member, {}).get("address", ""))
    ports = [host.seen["port"], None if former in taken else former]
    ports += [next(port for port in count(PEER_PORT) if port not in taken)] if host.seen["others"] else []
    port = next(filter(None, ports), None)
    if port_of(address) or not port:
        return address
    return f"[{address.strip('[]')}]:{port}" if ":" in address else f"{address}:{port}"


def member_problems(host: Host, shared: dict[str, Any]) -> list[str]:
    """Returns the ports and addresses that another member of the host has."""
    problems, taken, settings = [], taken_ports(host), shared.get("settings", {})
    if not host.seen["is_configured"] and (port := port_of(host.seen["address"])) in taken:
        problems.append(f"pgfo_address of {host.name} has the port {port}, which the cluster {taken[port]} uses there. Omit the port.")
    port = port_of(str(settings["http.listen"])) if "http.listen" in settings else shared.get("http_port")
    if port in taken and port != host.seen["http_port"]:
        name = "http.listen in pgfo_settings" if "http.listen" in settings else "pgfo_http_port"
        problems.append(f"The cluster {taken[port]} uses the port {port} on {host.name}. Give each cluster its own {name}.")
    vip = str(settings.get("vip.address") or "").partition("/")[0]
    return problems + [
        f"The cluster {other['cluster']} on {host.name} has the virtual address of pgfo_settings. Give each cluster its own vip.address."
        for other in host.seen["others"]
        if vip and other["vip"] == vip
    ]


def haproxy_problems(host: Host) -> list[str]:
    """HAProxy accepts a port twice, and would then divide its connections between the clusters."""
    options = host.variables["haproxy_options"]
    bind, ports = option(options, "--bind"), {option(options, name) for name in HAPROXY_PORTS}
    return [
        f"HAProxy on {host.name} uses the port {port} for the cluster {cluster}. Choose other ports with pgfo_haproxy_options: "
        "[--read-write-port, PORT, --read-only-port, PORT]. If that cluster no longer exists, take its part out of haproxy.cfg."
        for cluster, listeners in host.haproxy.items()
        for address, port in listeners
        if cluster != host.variables["cluster"] and str(port) in ports and (address == bind or {address, bind} & ANY_ADDRESS)
    ]


def pgbouncer_problems(host: Host, listed: dict[str, Any]) -> list[str]:
    """The packages have one PgBouncer, whose files lead to the members of one cluster."""
    if not host.seen["others"] or not host.seen["manages_pgbouncer"]:
        return []
    for member in listed.values():
        conninfo = dict(re.findall(r"\b(host|port)='?([^\s']+)", member.get("conninfo") or ""))
        if f"{conninfo.get('host')}:{conninfo.get('port', 5432)}" in host.seen["pgbouncer_servers"]:
            return []
    return [f"PgBouncer on {host.name} serves another cluster, and can follow only one. Take {host.name} out of pgfo_pgbouncer."]
