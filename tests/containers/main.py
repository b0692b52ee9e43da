"""Plays the cases inside `world`. scripts/test-containers starts this program and describes its arguments."""

import os
import sys
import time
from pathlib import Path
from typing import Any, Callable

import psycopg2

import compose
import guide
import hosts
import kubernetes
import official
from harness import Client, Cluster, Failure, run
from project import Project

Case = Callable[[Any], None]
PARTS: dict[str, tuple[Callable[[], Cluster | Project], list[Case]]] = {
    "guide": (Project, guide.CASES),
    "image": (Project, official.CASES),
    "compose": (compose.Compose, compose.CASES),
    "hosts": (hosts.Hosts, hosts.CASES),
    "podman": (compose.Podman, compose.PODMAN_CASES),
    "kubernetes": (kubernetes.Kubernetes, kubernetes.CASES),
}
LOGS = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "container-logs")


def play(part: str, cases: list[Case]) -> list[str]:
    """Plays the cases on one cluster, which it replaces after a failure. Returns the names of those that failed."""
    failed = []
    while cases:
        subject, name = PARTS[part][0](), f"{part}/create"
        cluster = subject if isinstance(subject, Cluster) else None
        try:
            began = time.monotonic()
            if cluster:
                cluster.client = Client(cluster)
            subject.create()
            if cluster:
                print(f"{name}\n  healthy after {time.monotonic() - began:.0f} s", flush=True)
                cluster.client.start()
            while cases:
                case = cases.pop(0)
                name = f"{part}/{case.__name__}"
                print(name, flush=True)
                case(subject)
        except (Failure, psycopg2.Error) as error:
            failed.append(name)
            log = LOGS / f"{name.replace('/', '-')}.log"
            print(f"{name} FAILED: {error}\nThe logs are in {log}.", flush=True)
            reports = [run(*cluster.exec_prefix(member), "pgfo", command, check=False).stdout
                       for member in cluster.members for command in ("status", "events")] if cluster else []
            LOGS.mkdir(parents=True, exist_ok=True)
            log.write_text(subject.logs() + "".join(reports))
            if name.endswith("/create"):
                cases = []
        if cluster:
            cluster.client.stopping.set()
        subject.destroy()
    return failed


def main(wanted: list[str]) -> int:
    names = [f"{part}/{case.__name__}" for part, (_, cases) in PARTS.items() for case in cases]
    if not set(wanted) <= {*PARTS, *names}:
        print("Name any of these parts and cases:", *PARTS, *names, sep="\n  ", file=sys.stderr)
        return 2
    failed = []
    for part, (_, cases) in PARTS.items():
        failed += play(part, [case for case in cases if not wanted or part in wanted or f"{part}/{case.__name__}" in wanted])
    print(f"These cases failed: {' '.join(failed)}" if failed else "All cases passed.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
