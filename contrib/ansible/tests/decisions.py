"""Tests the conversion of variables and the plan without hosts. tests/installed/ansible.rs runs this file."""

from __future__ import annotations

import unittest
from typing import Any

from ansible_collections.pgfo.cluster.plugins.module_utils import haproxy
from ansible_collections.pgfo.cluster.plugins.module_utils.members import value, values
from ansible_collections.pgfo.cluster.plugins.modules.host_info import all_obstacles
from ansible_collections.pgfo.cluster.plugins.plugin_utils.host import Host
from ansible_collections.pgfo.cluster.plugins.plugin_utils.plan import Plan, Planner
from ansible_collections.pgfo.cluster.plugins.plugin_utils.sharing import migrated_cluster, unnamed_cluster
from ansible_collections.pgfo.cluster.plugins.plugin_utils.variables import (
    DATA, HAPROXY, PGBOUNCER, VARIABLES, WITNESSES, Invalid, add_options, group_problems, meant
)

SECRET = "TOPSECRET"


def instance(system_id: str, **differences: Any) -> dict[str, Any]:
    usual = {"directory": "/db", "major": 15, "is_running": True, "is_standby": False, "has_data": True}
    return {**usual, "system_id": system_id, **differences}


EMPTY, FULL, STANDBY = instance("1", has_data=False), instance("7"), instance("7", is_standby=True)


def host(name: str, instances: list[dict[str, Any]], **variables: Any) -> Host:
    """Returns a host that is up and has no pgfo yet."""
    empty = {key: VARIABLES[key][0](None) for key in ("first_primary", "timing", "settings", "postgres_settings", "restart", "remove")}
    usual = {"cluster": "main", "replication": ["quorum"], "http_port": 8008, "package": "", "files": [], "member": {}, "keep_wal": False}
    usual.update(postgres_version=15, postgres_packages=["postgresql-15"], replication_confirm="", invite_options=[], family="Debian")
    seen = {
        **dict.fromkeys(("has_pgfo", "is_configured", "is_primary", "has_authority", "takes_commands", "manages_pgbouncer"), False),
        **{"name": name, "address": name, "members": {}, "passive": [], "obstacles": [], "versions": [15], "instances": instances},
        "directories": {"init": "", "join": variables.pop("join", "")},
        **{"others": variables.pop("others", []), "port": None, "http_port": None},
    }
    groups = [DATA if name.startswith("node") else WITNESSES]
    return Host(name, groups, name, False, True, {**empty, **usual, **variables}, seen)


def created(*instances: list[dict[str, Any]], **variables: Any) -> Plan:
    return Planner([host(f"node{at}", it, **variables) for at, it in enumerate(instances, 1)]).plan_for("site")


def cluster(down: str = "", **variables: Any) -> list[Host]:
    """Returns a cluster whose primary is the first host that is up. The host node1 has the authority."""
    names = ["node1", "node2", "witness1"]
    members = {name: {"heard": name != down, "registered": True, "votes": True, "conninfo": "node" in name} for name in names}
    members = {name: {**it, "location": "default"} for name, it in members.items()}
    hosts = [Host(name, host(name, []).groups, name, False) if name == down else host(name, [FULL], **variables) for name in names]
    for at, it in enumerate(it for it in hosts if it.is_up):
        it.seen.update(is_configured=True, is_primary=at == 0, has_authority=it.name == "node1", takes_commands=it.is_data, members=members)
        it.seen.update(system_id="7", stopped=[], obstacles=["no heartbeat"] * bool(down))
        it.seen.update(replication={"mode": "quorum", "policy": "available", "standbys": 1})
    return hosts


def two_sites(passive: list[str], down: str = "", **variables: Any) -> list[Host]:
    """Returns a cluster with node2 in the location b, and the other members in a."""
    hosts = cluster(down, **variables)
    for it in (it for it in hosts if it.is_up):
        members = {name: {**entry, "location": "b" if name == "node2" else "a"} for name, entry in it.seen["members"].items()}
        it.seen.update(members=members, passive=passive)
    return hosts


class Variables(unittest.TestCase):
    def test_unambiguous_forms_are_converted(self) -> None:
        for key, given, wanted in [
            ("restart", "false", False), ("restart", "No", False), ("keep_wal", "on", True), ("keep_wal", False, False),
            ("http_port", "0", 0), ("timeout", "30", 30), ("postgres_version", "18", 18), ("family", "debian", "Debian"),
            ("replication", "quorum --policy strict", ["quorum", "--policy", "strict"]), ("replication", "", []),
            ("remove", "node10", ["node10"]), ("remove", "a, b", ["a", "b"]), ("remove", '["a"]', ["a"]),
            ("join_options", ["--delay 1h", "--timeout", 5], ["--delay", "1h", "--timeout", "5"]),
            ("postgres_rules", "host a,b all all md5", ["host a,b all all md5"]),
            ("member", {"votes": "false", "priority": "200"}, {"votes": False, "priority": 200}),
            ("haproxy_options", "--read-only-port=6001", ["--read-only-port=6001", "--read-write-port", "5000"]),
            ("settings", None, {}), ("settings", "{vip: {address: A}}", {"vip.address": "A"}),
            ("postgres_settings", {"search_path": ["a", "b"]}, {"search_path": "a, b"}),
            ("files", [{"dest": "a", "src": "b", "mode": 640}], [{"dest": "a", "src": "b", "mode": "640"}]),
        ]:
            self.assertEqual(VARIABLES[key][0](given), wanted, key)

    def test_other_forms_are_refused(self) -> None:
        for key, given in [
            ("restart", "maybe"), ("timeout", "2m"), ("timing", 30), ("http_port", True), ("pgbouncer_port", 70000),
            ("replication", True), ("replication", "sync"), ("postgres_version", 15.4), ("address", "10.0.0.1/24"),
            ("replication_confirm", "remote"), ("replication_confirm", True), ("replication", "quorum --confirm=remote"),
            ("member", {"prio": 1}), ("settings", ["a=b"]), ("join_options", "'a"), ("pgbouncer_users", ["app"]),
            ("files", [{"dest": "a"}]), ("files", [{"dest": "a", "src": "b", "mode": 0o640}]),
        ]:
            with self.subTest(key), self.assertRaises(Invalid):
                VARIABLES[key][0](given)

    def test_no_value_causes_another_error_or_appears_in_a_message(self) -> None:
        scalars = [None, True, -1, 1.5, "", f"{SECRET} '", f"[{SECRET}", f"{{a:{SECRET}}}"]
        nested = [form for it in scalars for form in ([it], [[it]], {it: it}, {"a": {it: [it]}}, [{"dest": it, "src": it, "mode": it}])]
        for convert, _ in VARIABLES.values():
            for given in scalars + nested:
                try:
                    convert(given)
                except Invalid as why:
                    self.assertNotIn(SECRET, str(why))

    def test_variables_must_fit_the_hosts(self) -> None:
        for playbook, hosts, name in [
            ("site", [host("node1", [EMPTY]), host("node2", [], timing="fast")], "pgfo_timing differs"),
            ("site", cluster(remove=["node2"]), "pgfo_remove"),
            ("upgrade", cluster(package="/nonexistent"), "pgfo_package"),
            ("upgrade", cluster(postgres_version=16, postgres_packages=["postgresql-16"]), "pgfo_postgres_version"),
        ]:
            self.assertIn(name, Planner(hosts).plan_for(playbook).problems[0])

    def test_misspelled_names_are_told_from_the_operators_own(self) -> None:
        known = [f"pgfo_{key}" for key in VARIABLES]
        for name in ("pgfo_restrat", "PGFO_RESTART", "pgof_restart"):
            self.assertEqual(meant(name, known), "pgfo_restart")
        for name in ("pg_cluster", "pgfo_postgres_password", "pgfo_postgres_settings_common"):
            self.assertIsNone(meant(name, known))
        self.assertEqual(group_problems({DATA: ["a"], "pgfo_data_east": ["a"], "pgfo_production": ["a", "b"]}), [])
        for group in ("pgfo_witness", "pgfo_pgbouncer"):
            self.assertEqual(len(group_problems({DATA: ["a"], group: ["b"]})), 1)


class Data(unittest.TestCase):
    def assert_refused(self, plan: Plan, *parts: str) -> None:
        (problem,) = plan.problems
        self.assertNotRegex(problem, "(?i)remove|delete|drop|move")
        for part in parts:
            self.assertIn(part, problem)

    def test_the_host_with_the_data_becomes_the_primary(self) -> None:
        older = instance("3", directory="/old", major=13, is_running=False)
        for plan, wanted in [
            (created([EMPTY], [instance("2", has_data=False)]), "node1"),
            (created([EMPTY], [FULL, older]), "node2"),
            (created([], [STANDBY], [FULL]), "node3"),
            (created([STANDBY], [instance("7", has_data=False)]), "node2"),
            (created([instance("2")], [FULL], first_primary="node2", join="/new"), "node2"),
        ]:
            self.assertEqual((plan.problems, plan.first_primary), ([], wanted))

    def test_doubtful_data_is_refused(self) -> None:
        self.assert_refused(created([instance("2")], [FULL]), "node1 (/db) and node2 (/db)")
        self.assert_refused(created([instance("2")], [FULL], first_primary="node2"), "node1 cannot become a standby")
        self.assert_refused(created([EMPTY], [FULL], first_primary="node1"), "The data is on node2")
        self.assert_refused(created([STANDBY], [FULL], first_primary="node1"), "The data is on node2")
        self.assert_refused(created([EMPTY], [FULL], first_primary="node9"), "node1, node2")
        self.assert_refused(created([EMPTY], [instance("7", is_running=False)]), "node2 (/db, stopped)", "Start")
        self.assert_refused(created([EMPTY], [STANDBY]), "only in a standby")
        self.assert_refused(created([FULL], [instance("7", has_data=False)]), "not a standby")
        self.assert_refused(created([EMPTY], [instance("7", major=16)]), "node1 lacks PostgreSQL 16")
        self.assert_refused(Planner([*cluster(), host("node3", [instance("2")])]).plan_for("site"), "node3 cannot become a standby")


class HostDown(unittest.TestCase):
    def test_no_cluster_is_created(self) -> None:
        plan = Planner([host("node1", [EMPTY]), Host("node2", [DATA], "node2")]).plan_for("site")
        self.assertEqual((plan.first_primary, plan.skips), ("", ["cluster"]))

    def test_only_unsafe_steps_are_left(self) -> None:
        everything = {"timing": "fast", "restart": True, "postgres_settings": {"a": 1}, "replication": ["quorum", "--policy", "strict"]}
        for hosts, skips in [
            (cluster(**everything), []),
            (cluster("node2"), ["settings"]),
            (cluster("node2", **everything), ["timing", "settings", "restart", "replication"]),
            (cluster("witness1", **everything), ["restart", "replication"]),
            (cluster("witness1", member={"votes": False}), ["member node1", "member node2"]),
            ([*cluster("node2"), host("node3", [EMPTY]), host("witness2", [], keep_wal=True)], ["settings"]),
            ([*cluster("node1"), host("node3", [EMPTY])], ["join node3", "settings"]),
        ]:
            plan = Planner(hosts).plan_for("site")
            self.assertEqual((plan.problems, plan.skips, bool(plan.left)), ([], skips, bool(skips)))

    def test_a_lost_host_is_replaced_or_removed(self) -> None:
        self.assertEqual(Planner([host("node1", [EMPTY]), *cluster("node1")[1:]]).plan_for("site"), Plan())
        self.assertEqual(Planner(cluster("node1", remove=["node1"])[1:]).plan_for("site"), Plan(removals=["node1"]))

    def test_no_second_member_is_lost(self) -> None:
        self.assertEqual(Planner(cluster("node2", remove=["witness1"])[:2]).plan_for("site").removals, [])
        for playbook in ("reboot", "upgrade", "major_upgrade"):
            self.assertEqual(Planner(cluster("witness1")).plan_for(playbook).skips, ["cluster"])

    def test_a_working_member_may_be_excluded(self) -> None:
        for playbook in ("site", "reboot"):
            self.assertEqual(Planner([Host("node1", [DATA], "node1"), *cluster()[1:]]).plan_for(playbook), Plan())


class Locations(unittest.TestCase):
    ACROSS = ["quorum", "--confirm", "other-location"]

    def test_options_are_added_once_and_only_if_set(self) -> None:
        for member, given, wanted in [
            ({}, [], []), ({"location": "default"}, [], []), ({"location": "b"}, [], ["--location", "b"]),
            ({"location": "b"}, ["--location=b"], ["--location=b"]),
        ]:
            values = {"member": member, "init_options": given, "invite_options": given}
            self.assertEqual((add_options(values, "node1"), values["init_options"], values["invite_options"]), ([], wanted, wanted))
        for confirm, words in [("", ["quorum"]), ("any", ["quorum", "--confirm", "any"]), ("other-location", self.ACROSS)]:
            values = {"replication": ["quorum"], "replication_confirm": confirm}
            self.assertEqual((add_options(values, "node1"), values["replication"]), ([], words))

    def test_a_new_cluster_is_asynchronous_from_its_start(self) -> None:
        for given, wanted in [([], ["--replication", "asynchronous"]), (["--shadow"], ["--shadow"])]:
            values = {"replication": ["asynchronous"], "init_options": given}
            self.assertEqual((add_options(values, "node1"), values["init_options"]), ([], wanted))

    def test_contradictions_are_refused(self) -> None:
        self.assertTrue(add_options({"member": {"location": "b"}, "invite_options": ["--location", "a"]}, "node1"))
        for words in ([], ["asynchronous"], ["quorum", "--confirm", "any"]):
            self.assertTrue(add_options({"replication": words, "replication_confirm": "other-location"}, "node1"))

    def test_a_passive_member_has_joined(self) -> None:
        hosts = two_sites(["b"], member={"votes": True})
        self.assertFalse(Planner(hosts).is_new(hosts[1]))
        for playbook in ("site", "reboot", "upgrade"):
            self.assertEqual(Planner(hosts).plan_for(playbook), Plan())

    def test_commits_never_wait_for_passive_or_missing_members(self) -> None:
        for words in (self.ACROSS, ["quorum", "--standbys", "2"]):
            self.assertEqual(Planner(two_sites([], replication=words)).plan_for("site"), Plan())
            for hosts in (two_sites(["b"], replication=words), two_sites([], "witness1", replication=words)):
                self.assertEqual(Planner(hosts).plan_for("site").skips, ["replication"])

    def test_a_check_does_not_judge_the_former_locations(self) -> None:
        hosts = cluster(replication=self.ACROSS)
        hosts[1].variables["member"] = {"location": "b"}
        self.assertEqual(Planner(hosts).plan_for("site"), Plan())
        self.assertEqual(Planner(hosts, is_check=True).plan_for("site"), Plan(skips=["replication"]))

    def test_a_move_that_affects_a_quorum_waits_for_a_missing_member(self) -> None:
        for passive, confirm, skips in [([], None, []), (["c"], None, ["member node2"]), ([], "other-location", ["member node2"])]:
            hosts = two_sites(passive, "witness1")
            hosts[0].seen["replication"]["confirm"] = confirm
            hosts[1].variables["member"] = {"location": "c"}
            self.assertEqual(Planner(hosts).plan_for("site").skips, skips)

    def test_a_replaced_passive_host_needs_its_location(self) -> None:
        others = two_sites(["b"], "node2")[::2]
        self.assertIn("passive location b", Planner([*others, host("node2", [EMPTY])]).plan_for("site").problems[0])
        self.assertEqual(Planner([*others, host("node2", [EMPTY], member={"location": "b"})]).plan_for("site"), Plan())

    def test_a_primary_that_missed_a_takeover_is_not_used(self) -> None:
        hosts = two_sites(["b"])
        hosts[1].seen["passive"] = ["a"]
        for playbook in ("site", "reboot", "major_upgrade"):
            self.assertIn("takeover", Planner(hosts).plan_for(playbook).problems[0])


class SharedHosts(unittest.TestCase):
    OTHER = {
        "cluster": "first", "directory": "/var/lib/postgresql/15/main", "port": 7654, "http_port": 8008, "vip": "10.0.0.100",
        "is_primary": False, "has_standby": True,
    }
    SECOND: dict[str, Any] = {"cluster": "second", "http_port": 8009, "others": [OTHER]}

    def assert_refused(self, plan: Plan, part: str) -> None:
        self.assertTrue(plan.problems and all(part in problem for problem in plan.problems), plan.problems)

    def test_an_inventory_without_a_name_keeps_its_cluster(self) -> None:
        def members(**files: str) -> list[dict[str, str]]:
            return [{"cluster": name, "migrated_from": file} for name, file in files.items()]

        for found, files, wanted in [
            (members(), set(), "main"), (members(a=""), set(), "a"), (members(a="", main=""), set(), "main"),
            (members(a="/a", b="/b"), {"/b"}, "b"), (members(a="/a", b="/b"), {"/c"}, "main"),
        ]:
            self.assertEqual(migrated_cluster(found, files) or unnamed_cluster(found, files), wanted)
        self.assertRaises(Invalid, unnamed_cluster, members(a="", b=""), set())

    def test_a_second_cluster_gets_its_own_instance_ports_and_version(self) -> None:
        addresses = {"node1": "node1:7655", "node2": "node2:7655"}
        self.assertEqual(created([], [], **self.SECOND), Plan(first_primary="node1", needs_instance=True, addresses=addresses))
        self.assertEqual(created([], [FULL], **self.SECOND), Plan(first_primary="node2", addresses=addresses))
        plan = created([], [], **self.SECOND, postgres_version=18, postgres_packages=["postgresql-18"])
        self.assertEqual((plan.problems, plan.installs), ([], ["node1", "node2"]))
        self.assert_refused(created([], [instance("7", major=18)], **self.SECOND), "Set it to 18")

    def test_a_further_standby_leaves_other_databases_alone(self) -> None:
        foreign = instance("2", directory="/foreign")
        self.assertEqual(created([FULL], [foreign, STANDBY], **self.SECOND, first_primary="node1").problems, [])
        self.assert_refused(created([FULL], [foreign], **self.SECOND, first_primary="node1"), "another database")

    def test_the_stopped_data_of_another_clusters_upgrade_is_not_adopted(self) -> None:
        older = instance("3", directory="/var/lib/postgresql/13/main", major=13, is_running=False)
        plan = created([older], [older], **self.SECOND)
        self.assertEqual((plan.problems, plan.needs_instance), ([], True))
        own = instance("3", directory="/var/lib/postgresql/15/second", is_running=False)
        self.assert_refused(created([own], [], **self.SECOND), "Start that PostgreSQL instance")

    def test_an_instance_that_cannot_be_created_is_refused(self) -> None:
        self.assert_refused(created([], [], **self.SECOND, family="Redhat"), "outside the other clusters on node1")
        self.assert_refused(created([], [], **{**self.SECOND, "cluster": "main"}), "outside the other clusters on node1")
        redhat = {**self.SECOND, "family": "Redhat", "others": [{**self.OTHER, "directory": "/var/lib/pgsql/15/data"}]}
        self.assert_refused(created([FULL], [], **redhat), "NEW_DIRECTORY")
        self.assertEqual(created([FULL], [], **redhat, join="/new").problems, [])

    def test_ports_and_addresses_of_another_cluster_are_refused(self) -> None:
        self.assert_refused(created([FULL], [], **{**self.SECOND, "http_port": 8008}), "its own pgfo_http_port")
        self.assert_refused(created([FULL], [], **self.SECOND, settings={"http.listen": "[::]:8008"}), "its own http.listen")
        self.assert_refused(created([FULL], [], **self.SECOND, settings={"vip.address": "10.0.0.100/24"}), "its own vip.address")
        node = host("node1", [FULL], **self.SECOND)
        node.seen["address"] = "node1:7654"
        self.assert_refused(Planner([node]).plan_for("site"), "pgfo_address")

    def test_a_new_host_keeps_the_port_of_its_member_if_that_is_free(self) -> None:
        for given, listed, others, wanted in [
            ("node2", "node2:7660", [], "node2:7660"), ("node2", "node2:7654", [self.OTHER], "node2:7655"),
            ("fd00::2", "", [self.OTHER], "[fd00::2]:7655"), ("[fd00::2]:7000", "node2:7660", [self.OTHER], None),
        ]:
            hosts, new = cluster("node2", http_port=0)[::2], host("node2", [], http_port=0, others=others)
            hosts[0].seen["members"]["node2"]["address"], new.seen["address"] = listed, given
            self.assertEqual(Planner([*hosts, new]).plan_for("site").addresses.get("node2"), wanted)

    def test_haproxy_keeps_the_parts_and_ports_of_other_clusters(self) -> None:
        def part(name: str, port: int) -> str:
            return f"# HAProxy for the PostgreSQL cluster {name}. Run it.\n\nlisten a\n    bind *:{port}\n    bind abns@pgfo-{name}-1\n"

        first = haproxy.with_part("global\n", "first", part("first", 5000))
        both = haproxy.with_part(first, "a.b", part("a.b", 5002))
        self.assertEqual((first, both), (part("first", 5000), f"{first}\n{part('a.b', 5002)}"))
        self.assertEqual(haproxy.with_part(both, "first", part("first", 5004)), both.replace("5000", "5004"))
        for name, bound, options, is_refused in [
            ("second", "*", [], True), ("first", "*", [], False), ("second", "*", ["--read-write-port=5002"], False),
            ("second", "*", ["--bind", "10.0.0.5"], True), ("second", "10.0.0.4", ["--bind", "10.0.0.5"], False),
        ]:
            variables = {"cluster": name, "haproxy_options": VARIABLES["haproxy_options"][0](options)}
            proxy = Host("proxy", [HAPROXY], "proxy", False, True, variables)
            proxy.haproxy = {"first": haproxy.listeners(first.replace("*", bound))}
            self.assertEqual(bool(Planner([*cluster(), proxy]).plan_for("site").problems), is_refused)

    def test_the_pgbouncer_of_another_cluster_is_refused(self) -> None:
        for port, count in [(5433, 0), (5432, 1)]:
            hosts = cluster(**self.SECOND)
            for name, member in hosts[0].seen["members"].items():
                member["conninfo"] = f"host={name} port=5433 user=pgfo" if "node" in name else None
            hosts[0].groups.append(PGBOUNCER)
            hosts[0].seen.update(manages_pgbouncer=True, pgbouncer_servers=[f"node1:{port}"])
            self.assertEqual(len(Planner(hosts).plan_for("site").problems), count)

    def test_a_reboot_needs_every_cluster_of_the_host(self) -> None:
        healthy = {"primary": "a", "out_of_touch": False, "faults": [], "members": [], "health": "healthy", "complaints": []}
        degraded = {**healthy, "health": "degraded", "complaints": ["the versions differ"]}
        self.assertEqual(all_obstacles({"a": degraded}, "node1", True), [])
        self.assertEqual(all_obstacles({"a": healthy, "b": degraded}, "node1", False), [])
        self.assertEqual(all_obstacles({"a": healthy, "b": degraded}, "node1", True), ["in the cluster b, the versions differ"])
        self.assertEqual(all_obstacles({"a": healthy, "b": {}}, "node1", False), ["in the cluster b, no daemon answers on node1"])
        lone = {**self.OTHER, "is_primary": True, "has_standby": False}
        self.assert_refused(Planner(cluster(others=[lone])).plan_for("reboot"), "has no standby")

    def test_a_configuration_is_read_in_its_usual_forms(self) -> None:
        for text in (
            '[node]\nname = "b"\n[cluster] # c\n# name = "c"\nname = "a" # c', "[ cluster ]\n name='a'", 'cluster.name = "a"\n[node]',
            'cluster = { name = "a" }',
        ):
            self.assertEqual((value(text, "cluster", "name"), value(text, "vip", "address")), ("a", ""))
        self.assertEqual(values('[[member]]\nname = "a"\n[[member]]\nname = "b"', "member", "name"), ["a", "b"])


if __name__ == "__main__":
    unittest.main()
