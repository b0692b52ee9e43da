"""Checks the names of the inventory's groups and variables, and converts each variable to its type.

Ansible's own validation quotes a wrong value, which may be a secret, and splits a string at each comma, which breaks a rule of
pg_hba.conf. No message of this file contains a value.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping
from difflib import get_close_matches
from typing import Any

import yaml
from ansible.module_utils.parsing.convert_bool import boolean

Converter = Callable[[Any], Any]

DATA, WITNESSES, HAPROXY, PGBOUNCER, PROMETHEUS = GROUPS = (
    "pgfo_data", "pgfo_witnesses", "pgfo_haproxy", "pgfo_pgbouncer", "pgfo_prometheus"
)
MEMBERS = (DATA, WITNESSES)
DEFAULT_CLUSTER = "main"
DEFAULT_LOCATION = "default"
HAPROXY_PORTS = {"--read-write-port": "5000", "--read-only-port": "5001"}


class Invalid(Exception):
    """The cause and the remedy for a value, as the end of a sentence."""


def wrong(value: Any, wanted: str) -> Invalid:
    kinds = {type(None): "empty", bool: "a Boolean", list: "a list", dict: "a dictionary"}
    return Invalid(f"is {kinds.get(type(value), 'not valid')}. Write {wanted}.")


def within(place: str, convert: Converter, value: Any) -> Any:
    try:
        return convert(value)
    except Invalid as why:
        raise Invalid(f"has {place}, which {why}") from None


def flag(value: Any) -> bool:
    try:
        return bool(boolean(value))
    except TypeError:
        raise wrong(value, "true or false") from None


def number(least: int, most: int) -> Converter:
    def convert(value: Any) -> int:
        if not re.fullmatch(r"[0-9]+", str(value).strip()) or not least <= int(value) <= most:
            raise wrong(value, f"a whole number from {least} to {most}")
        return int(value)

    return convert


def text(pattern: str = r"(?s).+", wanted: str = "a string in quotes") -> Converter:
    def convert(value: Any) -> str:
        if isinstance(value, (bool, list, dict)) or value is None or not re.fullmatch(pattern, str(value)):
            raise wrong(value, wanted)
        return str(value)

    return convert


def optional(convert: Converter, empty: Any = "") -> Converter:
    return lambda value: empty if value is None or value is False or value == "" else convert(value)


def parsed(value: Any) -> Any:
    """Reads a list or a dictionary that is given as a string, as with `-e NAME=VALUE` or in an INI inventory."""
    if not isinstance(value, str) or not value.lstrip().startswith(("[", "{")):
        return value
    try:
        return yaml.safe_load(value)
    except yaml.YAMLError:
        raise Invalid("is neither valid YAML nor JSON. Check its brackets and quotes.") from None


def listing(convert: Converter, split: Callable[[str], list[str]], wanted: str) -> Converter:
    def convert_all(value: Any) -> list[Any]:
        value = parsed(value)
        try:
            items = [] if value is None else split(value) if isinstance(value, str) else value
        except ValueError:
            raise Invalid(f"has an unclosed quote. Write {wanted}.") from None
        if not isinstance(items, list):
            raise wrong(value, wanted)
        return [within(f"the element {at}", convert, item) for at, item in enumerate(items, 1)]

    return convert_all


def names(convert: Converter) -> Converter:
    return listing(convert, lambda value: value.replace(",", " ").split(), "a list of names, such as [a, b]")


def lines(convert: Converter) -> Converter:
    return listing(convert, lambda value: [line for line in value.splitlines() if line.strip()], "a list with one string for each line")


def options(value: Any) -> list[str]:
    words = listing(text(r"(?s).*"), shlex.split, "a list of arguments, such as [--option, value]")(value)
    return [part for word in words for part in (word.split(None, 1) if re.match(r"--[\w-]+ ", word) else [word])]


def option(words: list[str], name: str) -> str:
    """Returns the value of an option among the arguments of a command, or an empty string."""
    parts = [part for word in words for part in (word.split("=", 1) if word.startswith("--") else [word])]
    return next((value for key, value in zip(parts, parts[1:]) if key == name), "")


def haproxy_options(value: Any) -> list[str]:
    """Adds the usual ports. The defaults of `pgfo haproxy` depend on the host that runs it, which changes with the primary."""
    words = options(value)
    return words + [part for name, port in HAPROXY_PORTS.items() if not option(words, name) for part in (name, port)]


def replication(value: Any) -> list[str]:
    words = [word.lower() for word in options(value)]
    if words and not {"quorum", "asynchronous", "reset"} & set(words):
        raise Invalid("names no mode. Write quorum, asynchronous or reset, and then the options of `pgfo replication`.")
    within("a --policy", text("|available|strict", "available or strict"), option(words, "--policy"))
    within("a --standbys", optional(number(1, 255)), option(words, "--standbys"))
    within("a --confirm", CONFIRM, option(words, "--confirm"))
    return words


def dictionary(value: Any) -> dict[Any, Any]:
    value = parsed(value)
    if not isinstance(value, dict) and value not in (None, "", []):
        raise wrong(value, "a dictionary, such as {key: value}")
    return value or {}


def record(value: Any, fields: dict[str, Converter]) -> dict[str, Any]:
    value = dictionary(value)
    if not set(value) <= set(fields):
        raise Invalid(f"has an unknown key. Use only {', '.join(fields)}.")
    return {key: within(f"the key {key}", fields[key], item) for key, item in value.items()}


def settings(value: Any) -> dict[str, Any]:
    """Returns the settings by their full names, so that {vip: {address: A}} means {vip.address: A}."""
    flat = {}
    for at, (key, item) in enumerate(dictionary(value).items(), 1):
        if not isinstance(key, str) or not re.fullmatch(r"[\w.$-]+", key):
            raise Invalid(f"has an invalid name in entry {at}. Write each entry as `name: value`, with a space after the colon.")
        flat.update({f"{key}.{inner}": it for inner, it in settings(item).items()} if item and isinstance(item, dict) else {key: item})
    return flat


def postgres_settings(value: Any) -> dict[str, Any]:
    return {key: ", ".join(lines(text())(item)) if isinstance(item, list) else item for key, item in settings(value).items()}


def mode(value: Any) -> str:
    # YAML reads 0640 as the number 416, so a number is accepted only if its digits are a usual mode.
    pattern = r"[4-7][04-7][045]" if isinstance(value, int) else r"(0o?)?[0-7]{3,4}|preserve|([ugoa]*([-+=][rwxXstugo]*)+,?)+"
    return str(text(pattern, "the mode in quotes, such as '0640'")(value))


def file(value: Any) -> dict[str, Any]:
    fields = {"dest": text(), "src": text(), "content": lambda it: it, "owner": text(), "group": text(), "mode": mode, "witnesses": flag}
    entry = record(value, fields)
    if "dest" not in entry or ("src" in entry) == (entry.get("content") is not None):
        raise Invalid("does not describe one file. Give it dest, and either src or content.")
    return entry


def files(value: Any) -> list[dict[str, Any]]:
    value = parsed(value)
    entries = [value] if value and isinstance(value, dict) else value
    return list(listing(file, str.split, "a list of dictionaries with dest, and src or content")(entries))


NAME = text(r"[A-Za-z0-9][A-Za-z0-9_.-]*", "a name of letters, digits, hyphens, underscores and dots")
ADDRESS = text(r"[\w.:%\[\]-]+", "a host name or an IP address without a prefix length, and optionally a port")
TIMING = text(r"(?i)default|fast|tolerant|reset|[0-9][0-9. ]*[a-z][a-z0-9 ]*", "default, fast, tolerant, reset, or a duration such as 30s")
CONFIRM = optional(text("any|other-location", "any or other-location"))
MEMBER = {
    "priority": lambda value: None if value in (None, "") else number(0, 1_000_000)(value),
    "votes": flag,
    "location": NAME,
    "upstream": optional(NAME, None),
    "address": ADDRESS,
    "conninfo": text(),
    "key": text(),
}

# The variables of roles/survey/defaults/main.yml without their prefix, and the groups whose hosts use them.
VARIABLES: dict[str, tuple[Converter, tuple[str, ...]]] = {
    "cluster": (NAME, GROUPS),
    "name": (NAME, MEMBERS),
    "address": (ADDRESS, MEMBERS),
    "keep_wal": (lambda value: value in (None, "") or flag(value), (WITNESSES,)),
    "member": (lambda value: record(value, MEMBER), MEMBERS),
    "package": (optional(text(wanted="the path of the package")), MEMBERS),
    "family": (lambda value: text("(?i)debian|redhat", "Debian or RedHat")(value).capitalize(), MEMBERS),
    "postgres_version": (number(10, 99), (DATA,)),
    "postgres_packages": (names(text()), (DATA,)),
    "files": (files, MEMBERS),
    "first_primary": (optional(text(wanted="the name of a host of pgfo_data")), (DATA,)),
    "migrate_from": (optional(text(wanted="the path of a configuration file")), MEMBERS),
    "init_options": (options, (DATA,)),
    "invite_options": (options, MEMBERS),
    "join_options": (options, MEMBERS),
    "upgrade_options": (options, (DATA,)),
    "replication": (replication, (DATA,)),
    "replication_confirm": (CONFIRM, (DATA,)),
    "timing": (optional(TIMING), (DATA,)),
    "http_port": (optional(number(0, 65535), 0), (DATA, PROMETHEUS)),
    "settings": (settings, (DATA,)),
    "postgres_settings": (postgres_settings, (DATA,)),
    "postgres_rules": (lines(text(r"(?s).*")), (DATA,)),
    "restart": (optional(flag, False), (DATA,)),
    "discard_unlogged": (optional(flag, False), (DATA,)),
    "remove": (names(NAME), (DATA,)),
    "timeout": (number(0, 1_000_000), MEMBERS),
    "haproxy_options": (haproxy_options, (HAPROXY,)),
    "pgbouncer_port": (number(1, 65535), (DATA,)),
    "pgbouncer_databases": (names(text()), (PGBOUNCER,)),
    "pgbouncer_users": (lines(text(r"\s*\S+\s+\S.*\s*", "the user and the password, each in double quotes")), (PGBOUNCER,)),
    "prometheus_directory": (text(wanted="the path of a directory"), (PROMETHEUS,)),
}


def add_options(values: dict[str, Any], host: str) -> list[str]:
    """Adds the location and the replication settings to the arguments of their commands, and returns the contradictions."""
    problems = []
    location, confirm = values.get("member", {}).get("location"), values.get("replication_confirm")
    for key, name, value, source in [
        ("init_options", "--location", location, "member"),
        ("invite_options", "--location", location, "member"),
        ("replication", "--confirm", confirm, "replication_confirm"),
    ]:
        if not value or key not in values:
            continue
        given = option(values[key], name)
        if given and given != value:
            problems.append(f"pgfo_{key} of {host} has a {name} that contradicts pgfo_{source}. Remove that option.")
        elif key == "replication" and "quorum" not in values[key]:
            problems.append(f"pgfo_{source} of {host} needs quorum commit. Unset it, or set pgfo_replication to quorum.")
        elif not given and value != DEFAULT_LOCATION:
            values[key] = [*values[key], name, value]
    init, is_asynchronous = values.get("init_options"), "asynchronous" in values.get("replication", [])
    if is_asynchronous and init is not None and "--shadow" not in init and not option(init, "--replication"):
        values["init_options"] = [*init, "--replication", "asynchronous"]
    return problems


def has_prefix(name: str) -> bool:
    """Returns whether a name begins with pgfo, also in another case or with swapped letters."""
    return sorted(name[:4].lower()) == sorted("pgfo")


def meant(name: str, known: Iterable[str]) -> str | None:
    """Returns the known name of which `name` is a misspelling. A name that extends a known one is the operator's own."""
    if name in known or not has_prefix(name) or any(name.startswith(f"{it}_") for it in known):
        return None
    rests = {it.removeprefix("pgfo_"): it for it in known}
    return next((rests[rest] for rest in get_close_matches(name[4:].lstrip("_-").lower(), rests, 1, 0.75)), None)


def group_problems(groups: Mapping[str, list[str]]) -> list[str]:
    """Returns what is wrong with the groups of the inventory."""
    hosts = {group: set(groups.get(group, [])) for group in GROUPS}
    problems = [
        f"The playbooks do not know the group {group}. Rename it to {right}."
        for group in groups
        if (right := meant(group, GROUPS)) and not set(groups[group]) <= hosts[right]
    ]
    if not hosts[DATA]:
        problems.append(f"The inventory has no host in the group {DATA}. Put the database hosts there, and pass the inventory with -i.")
    problems += [f"{host} is in {DATA} and in {WITNESSES}. Keep it in one group." for host in sorted(hosts[DATA] & hosts[WITNESSES])]
    return problems + [
        f"{host} is in {PGBOUNCER}, which may contain only data members. For another host, follow the section PgBouncer of connecting.md."
        for host in sorted(hosts[PGBOUNCER] - hosts[DATA])
    ]
