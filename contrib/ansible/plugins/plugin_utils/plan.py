"""Decides, before any change, whether a playbook may run and which of its steps are safe."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import Any

from ansible_collections.pgfo.cluster.plugins.plugin_utils import data, sharing
from ansible_collections.pgfo.cluster.plugins.plugin_utils.host import Host, joined
from ansible_collections.pgfo.cluster.plugins.plugin_utils.variables import DEFAULT_LOCATION, HAPROXY, PGBOUNCER, option

# Any data member may apply these variables, so their values must not depend on the host.
SHARED = (
    "cluster", "first_primary", "replication_confirm", "replication", "timing", "http_port", "settings", "postgres_settings", "restart",
    "remove",
)
IF_LOST = "If its host is lost, replace it, or list the member in pgfo_remove."


@dataclass
class Plan:
    # The reasons to change nothing at all.
    problems: list[str] = field(default_factory=list)
    # The steps to skip, and the sentences that the playbook ends with.
    skips: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)
    # The host on which to create the cluster, or an empty string.
    first_primary: str = ""
    # The hosts on which to install PostgreSQL, and whether the first primary needs an instance beside other clusters.
    installs: list[str] = field(default_factory=list)
    needs_instance: bool = False
    # The addresses that need another port than pgfo_address has, by host.
    addresses: dict[str, str] = field(default_factory=dict)
    # The members to remove, and those that run PgBouncer.
    removals: list[str] = field(default_factory=list)
    poolers: list[str] = field(default_factory=list)
    # Whether some members cannot take part in the commands that run.
    is_partial: bool = False


def are_down(names: list[str]) -> str:
    return f"{joined(names)} {'is' if len(names) == 1 else 'are'} down"


class Planner:
    def __init__(self, hosts: list[Host], is_check: bool = False) -> None:
        self.plan, self.hosts, self.is_check = Plan(), hosts, is_check
        self.up = [host for host in hosts if host.is_member and host.is_up]
        self.absent = [host for host in hosts if host.is_member and not host.is_up]
        self.configured = [host for host in self.up if host.seen["is_configured"]]
        self.shared: dict[str, Any] = next((host.variables for host in self.up if host.is_data), {})
        views = [host.seen for host in self.configured if host.seen["members"]]
        self.view: dict[str, Any] = max(views, key=lambda it: (it["is_primary"], it["takes_commands"]), default={})
        self.listed: dict[str, Any] = self.view.get("members", {})
        # The member list shows `votes` as configured, so it is also true for a member that cannot vote in its passive location.
        self.passive: list[str] = self.view.get("passive", [])
        self.unheard = [name for name, it in self.listed.items() if not it["heard"] and (it["registered"] or it["votes"])]

    def plan_for(self, playbook: str) -> Plan:
        self.check_variables(playbook)
        for host in self.hosts:
            if not host.is_up and not host.is_excluded:
                remedy = f" {IF_LOST}" if host.member in self.unheard else ""
                self.plan.left.append(f"{host.name} was left as it is, because Ansible could not run on it.{remedy}")
        if disputed := self.passive_primaries():
            self.plan.problems.append(
                f"The members disagree on whether the location of {joined(disputed)} is passive, as after a takeover. "
                "Compare `pgfo location list` in both locations, and rejoin the former one before you run a playbook."
            )
        elif playbook == "site":
            self.site()
        elif playbook == "major_upgrade":
            self.major_upgrade()
        else:
            self.rolling("rebooted" if playbook == "reboot" else "upgraded")
        return self.plan

    def passive_primaries(self) -> list[str]:
        """Returns the primaries whose location is passive for a member that reaches a primary."""
        passive = {location for host in self.configured if host.seen["takes_commands"] for location in host.seen["passive"]}
        primaries = [host for host in self.configured if host.seen["is_primary"]]
        return [host.name for host in primaries if host.seen["members"].get(host.member, {}).get("location") in passive]

    def leave(self, step: str, what: str, why: str) -> None:
        self.plan.skips.append(step)
        self.plan.left.append(f"{what}, because {why}.")

    def check_variables(self, playbook: str) -> None:
        """Checks what the variables of one host cannot show, and the files that this run needs."""
        problems = self.plan.problems
        databases = [host for host in self.up if host.is_data]
        for key in SHARED:
            if other := next((host for host in databases if host.variables[key] != self.shared[key]), None):
                problems.append(f"pgfo_{key} differs between {databases[0].name} and {other.name}. Set it once, for the group all.")
        for at, host in enumerate(self.up):
            for key in ("name", "address"):
                if other := next((it for it in self.up[:at] if it.seen[key] == host.seen[key]), None):
                    if playbook == "site" and not (host in self.configured and other in self.configured):
                        problems.append(f"pgfo_{key} is the same for {other.name} and {host.name}. Give each host its own {key}.")
            if playbook == "site" and host.member in self.shared.get("remove", []):
                problems.append(f"pgfo_remove lists {host.member}, but {host.name} is still in the inventory. Take it out of the groups.")
            if majors := [it["major"] for it in data.running(host.seen["instances"])]:
                version, packages = host.variables["postgres_version"], host.variables["postgres_packages"]
                is_wrong = {"upgrade": version not in majors, "major_upgrade": version < min(majors)}.get(playbook)
                if is_wrong and any(str(version) in package for package in packages):
                    remedy = f"Set it to {majors[0] if playbook == 'upgrade' else 'the new version'}."
                    problems.append(f"pgfo_postgres_version of {host.name} is {version}, but that host runs version {majors[0]}. {remedy}")
            installs = playbook == "upgrade" or playbook == "site" and not host.seen["has_pgfo"]
            paths = [("package", host.variables["package"])] if installs else []
            if playbook == "site":
                paths += [("files", it.get("src")) for it in host.variables["files"] if host.is_data or it.get("witnesses")]
            problems += [
                f"pgfo_{key} of {host.name} names {path}, which does not exist on the control node. Correct the path."
                for key, path in paths
                if path and not os.path.exists(path)
            ]

    def rolling(self, done: str) -> None:
        """Any restart takes a member out of service, so it is safe only while all others work."""
        obstacles = dict.fromkeys(obstacle for host in self.up for obstacle in host.seen["obstacles"])
        if obstacles:
            why = are_down(self.unheard) if self.unheard else "; ".join(obstacles)
            what = f"No host was {done} ({', '.join(host.name for host in self.up)})"
            self.leave("cluster", what, f"the cluster cannot spare a member: {why}")
        elif done == "rebooted":
            self.plan.problems += [
                f"{host.name} is the primary of the cluster {other['cluster']}, which has no standby. Add one, or use --limit."
                for host in self.up
                for other in host.seen["others"]
                if other["is_primary"] and not other["has_standby"]
            ]

    def major_upgrade(self) -> None:
        lost = [host.member for host in self.absent if host.member not in self.listed or host.is_data and not host.is_excluded]
        missing = sorted({*lost, *self.unheard} - {host.member for host in self.up})
        if missing:
            self.leave("cluster", "PostgreSQL was not upgraded", f"the upgrade needs {joined(missing)}")

    def site(self) -> None:
        self.plan.poolers = [host.member for host in self.hosts if PGBOUNCER in host.groups]
        self.plan.installs = [host.name for host in self.up if host.is_data and not host.seen["versions"]]
        primaries = [host.name for host in self.configured if host.seen["is_primary"]]
        is_init_unfinished = (
            len(self.configured) == 1 and self.configured[0].seen["has_authority"] and not primaries and len(self.listed) <= 1
        )
        if len(primaries) > 1:
            self.plan.problems.append(f"{joined(primaries)} are primaries of separate clusters. Give each cluster its own inventory.")
        elif self.view.get("takes_commands"):
            system_id = self.view["system_id"]
            majors = (it["major"] for host in self.configured for it in host.seen["instances"] if it["system_id"] == system_id)
            self.check_new_standbys(system_id, next(majors, None))
            self.change_cluster()
        elif self.configured and not is_init_unfinished:
            why = "no data member of this run reaches a primary. See `pgfo status` on a member"
            self.leave("cluster", "The members, the settings and the clients were not changed", why)
        elif self.absent:
            why = f"{joined(host.name for host in self.absent)} did not take part, and may have the data or belong to a cluster"
            self.leave("cluster", "No cluster was created or changed", why)
        else:
            self.create_cluster()

    def create_cluster(self) -> None:
        try:
            if self.configured:
                host, instance = self.configured[0], next(iter(data.running(data.candidates(self.configured[0]))), None)
            else:
                host, instance = data.first_primary([host for host in self.up if host.is_data], self.shared["first_primary"])
        except data.Refusal as why:
            self.plan.problems.append(str(why))
            return
        self.plan.first_primary = host.name
        self.plan.needs_instance = not instance and not self.configured and data.can_create(host)
        major = instance["major"] if instance else host.variables["postgres_version"] if self.plan.needs_instance else None
        self.check_new_standbys(instance["system_id"] if instance else None, major)

    def check_new_standbys(self, system_id: str | None, major: int | None) -> None:
        new = [host for host in self.up if host.is_data and host not in self.configured and host.name != self.plan.first_primary]
        self.plan.problems += filter(None, (data.join_problem(host, system_id, major, bool(self.plan.first_primary)) for host in new))
        self.share_hosts(major)

    def share_hosts(self, major: int | None) -> None:
        """Finds this cluster's place beside the other clusters of its hosts, whose major versions may differ."""
        plan = self.plan
        for host in self.up:
            plan.problems += sharing.member_problems(host, self.shared)
            if PGBOUNCER in host.groups:
                plan.problems += sharing.pgbouncer_problems(host, self.listed)
            if self.is_new(host) and (address := sharing.peer_address(host, self.listed)) != host.seen["address"]:
                plan.addresses[host.name] = address
            if host.is_data and host.seen["others"] and host not in self.configured and host.name not in plan.installs:
                if major and major not in [*host.seen["versions"], *(it["major"] for it in host.seen["instances"])]:
                    plan.installs.append(host.name)
        for host in self.hosts:
            if host.is_up and HAPROXY in host.groups:
                plan.problems += sharing.haproxy_problems(host)

    def is_new(self, host: Host) -> bool:
        entry = self.listed.get(host.member)
        return not (host in self.configured and entry and (entry["votes"] or not host.variables["member"].get("votes", True)))

    def change_cluster(self) -> None:
        plan, wanted = self.plan, self.shared
        new = [host for host in self.up if self.is_new(host)]
        # A member that this run removes or replaces blocks nothing afterwards. A check removes no member.
        going = {*wanted["remove"], *(host.member for host in new)}
        down = [name for name in self.unheard if name not in going or self.is_check]
        down_data = [name for name in down if self.listed[name].get("conninfo")]
        stopped = [name for name in self.view["stopped"] if name not in going and name not in down]
        unreachable = [host.member for host in self.absent if not host.is_excluded]
        plan.left += [f"The daemon of {name} is unreachable. Start it. {IF_LOST}" for name in down if name not in {*unreachable, *going}]
        plan.left += [f"PostgreSQL is down on {name}. See `pgfo status`." for name in stopped]
        plan.is_partial = bool(down or stopped)

        for name in sorted((name for name in wanted["remove"] if name in self.listed), key=lambda name: name not in self.unheard):
            if name not in self.unheard and (others := [it for it in down + stopped if it not in going]):
                plan.left.append(f"{name} is still a member, because the cluster cannot spare it while {are_down(others)}.")
            else:
                plan.removals.append(name)
        self.add_members(new, down)
        for host in self.configured:
            self.change_member(host, down + stopped)

        if down_active := [name for name in down_data if self.listed[name].get("location") not in self.passive]:
            why = f"{are_down(down_active)}, and could take over without the change"
            if wanted["timing"]:
                self.leave("timing", "pgfo_timing was not applied", why)
            keys = [key for key in ("settings", "http_port") if wanted[key]] + ["pgbouncer_port"] * bool(plan.poolers)
            if keys:
                self.leave("settings", f"{joined(f'pgfo_{key}' for key in keys)} {'was' if len(keys) == 1 else 'were'} not applied", why)
        for host in (host for host in self.hosts if host.is_up):
            if down_data and HAPROXY in host.groups:
                self.leave(f"haproxy {host.name}", f"HAProxy on {host.name} was not configured", are_down(down_data))
            is_outside = f"join {host.name}" in plan.skips
            if PGBOUNCER in host.groups and (is_outside or down_data and not host.seen["manages_pgbouncer"]):
                why = "the host is not a member" if is_outside else are_down(down_data)
                self.leave(f"pgbouncer {host.name}", f"PgBouncer on {host.name} was not configured", why)
        if wanted["postgres_settings"] and (missed := down_data + stopped):
            plan.left.append(f"pgfo_postgres_settings was applied only to the running members, because {are_down(missed)}.")
        if wanted["postgres_settings"] and wanted["restart"] and plan.is_partial:
            self.leave("restart", "PostgreSQL was not restarted", f"the cluster cannot spare a member while {are_down(down + stopped)}")
        outside = [host.member for host in self.absent if host.member not in {*self.listed, *going}]
        outside += [host.member for host in new if f"join {host.name}" in plan.skips]
        if (missing := down + stopped + outside) and self.needs_more_copies():
            self.leave("replication", "pgfo_replication was not applied", f"commits could then wait for {joined(missing)}")
        else:
            self.check_confirming_voters()

    def location_of(self, host: Host) -> str:
        """Returns the location that a member has after this run."""
        invited = option(host.variables["invite_options"], "--location") or DEFAULT_LOCATION
        current = self.listed.get(host.member, {}).get("location") if host in self.configured else None
        return str(host.variables["member"].get("location") or current or invited)

    def check_confirming_voters(self) -> None:
        """A swap or a takeover can leave too few active voters for the inventory's replication mode."""
        words = self.shared["replication"]
        if "quorum" not in words:
            return
        before = {name: it["location"] for name, it in self.listed.items() if it["votes"]}
        after = {name: location for name, location in before.items() if name not in self.plan.removals}
        for host in self.up:
            after.pop(host.member, None)
            if host.variables["member"].get("votes", True):
                after[host.member] = self.location_of(host)
        active = [location for location in after.values() if location not in self.passive]
        spans_locations = option(words, "--confirm") == "other-location"
        lacks_standbys = self.needs_more_copies() and len(active) <= int(option(words, "--standbys") or 1)
        if self.passive and (lacks_standbys or spans_locations and len(set(active)) < 2):
            why = f"it needs voters of a passive location ({joined(self.passive)})"
            self.leave("replication", "pgfo_replication was not applied", why)
        elif self.is_check and spans_locations and after != before:
            # A check changes no member, so the dry run would judge the former locations.
            self.plan.skips.append("replication")

    def add_members(self, new: list[Host], down: list[str]) -> None:
        has_signer = any(host.seen["has_authority"] for host in self.up)
        away = [host.member for host in self.absent if host.member in self.listed and host.member not in self.plan.removals]
        needed = sorted({*away, *down} - {host.member for host in new} - {*self.plan.removals})
        for host in new:
            step, what = f"join {host.name}", f"{host.name} was not added"
            former = self.listed.get(host.member, {}).get("location")
            names_location = "location" in host.variables["member"] or option(host.variables["invite_options"], "--location")
            if former in self.passive and not names_location and self.location_of(host) != former:
                self.plan.problems.append(
                    f"{host.name} replaces a member of the passive location {former}, but would join outside it. "
                    "Set its location in pgfo_member."
                )
            if not has_signer and needed:
                self.leave(step, what, f"no host of this run has the certificate authority, and a new authority needs {joined(needed)}")

    def change_member(self, host: Host, down: list[str]) -> None:
        entry = self.listed.get(host.member, {})
        changed = {key for key, value in host.variables["member"].items() if entry.get(key) != value}
        # The location can decide whether a member votes, and whether it confirms commits.
        changes_vote = (entry.get("location") in self.passive) != (self.location_of(host) in self.passive)
        location_matters = changes_vote or self.view["replication"].get("confirm") == "other-location"
        if down and changed - ({"priority"} if location_matters else {"priority", "location"}):
            why = f"it could cost the cluster a second member while {are_down(down)}"
            self.leave(f"member {host.name}", f"pgfo_member of {host.name} was not applied", why)
        if host.is_data and not self.is_new(host) and not data.running(host.seen["instances"]):
            self.leave(f"rules {host.name}", f"pgfo_postgres_rules was not applied on {host.name}", "its PostgreSQL is not running")

    def needs_more_copies(self) -> bool:
        """Returns whether pgfo_replication may ask more of the standbys than the mode in force does."""
        words, now = self.shared["replication"], self.view["replication"]
        if not words or "asynchronous" in words:
            return False
        if "reset" in words or now.get("mode") != "quorum":
            return True
        if option(words, "--confirm") == "other-location" and now.get("confirm") != "other-location":
            return True
        is_stricter = option(words, "--policy") == "strict" and now["policy"] != "strict"
        return bool(is_stricter or int(option(words, "--standbys") or 0) > now["standbys"])
