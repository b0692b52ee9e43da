"""Builds the image, and plays the cases inside `world`. scripts/test-containers starts this program and describes its arguments."""

import os
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, Callable

import psycopg2

import compose
import kubernetes
from harness import IMAGE, NEXT_IMAGE, Client, Cluster, Failure, run

Case = Callable[[Any], None]
PARTS: dict[str, tuple[Callable[[], Cluster], list[Case]]] = {
    "compose": (compose.Compose, compose.CASES),
    "kubernetes": (kubernetes.Kubernetes, kubernetes.CASES),
}
LOGS = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "container-logs")


def build_images() -> None:
    path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/15/bin"
    settings = ["PG_MAJOR=15", "LANG=C.UTF-8", f"PATH={path}"]
    run("podman", "import", *(f"--change=ENV {setting}" for setting in settings), os.environ["PGFO_BASE"], "localhost/base")
    with tempfile.TemporaryDirectory() as context:
        shutil.copy(os.environ["PGFO_BINARY"], f"{context}/pgfo")
        run("podman", "build", "--file", "-", "--tag", "localhost/program", context, stdin="FROM scratch\nCOPY pgfo /pgfo\n")
        arguments = "--pull-never --isolation chroot --build-arg BASE=localhost/base --build-arg PROGRAM=localhost/program"
        run("make", "image", "ENGINE=podman", f"IMAGE={IMAGE}", f"BUILD_ARGS={arguments}")
        run("podman", "build", "--file", "-", "--tag", NEXT_IMAGE, context, stdin=f"FROM {IMAGE}\nLABEL release=next\n")


def play(part: str, cases: list[Case]) -> list[str]:
    """Plays the cases on one cluster, which it replaces after a failure. Returns the names of those that failed."""
    failed = []
    while cases:
        cluster, name = PARTS[part][0](), f"{part}/create"
        cluster.client = Client(cluster)
        try:
            began = time.monotonic()
            cluster.create()
            print(f"{name}\n  healthy after {time.monotonic() - began:.0f} s", flush=True)
            cluster.client.start()
            while cases:
                case = cases.pop(0)
                name = f"{part}/{case.__name__}"
                print(name, flush=True)
                case(cluster)
        except (Failure, psycopg2.Error) as error:
            failed.append(name)
            log = LOGS / f"{name.replace('/', '-')}.log"
            print(f"{name} FAILED: {error}\nThe logs are in {log}.", flush=True)
            reports = (run(*cluster.exec_prefix(member), "pgfo", command, check=False).stdout
                       for member in cluster.members for command in ("status", "events"))
            LOGS.mkdir(parents=True, exist_ok=True)
            log.write_text(cluster.logs() + "".join(reports))
            if not cluster.client.is_alive():
                cases = []
        cluster.client.stopping.set()
        cluster.destroy()
    return failed


def main(wanted: list[str]) -> int:
    names = [f"{part}/{case.__name__}" for part, (_, cases) in PARTS.items() for case in cases]
    if not set(wanted) <= {*PARTS, *names}:
        print("Name any of these parts and cases:", *PARTS, *names, sep="\n  ", file=sys.stderr)
        return 2
    build_images()
    failed = []
    for part, (_, cases) in PARTS.items():
        failed += play(part, [case for case in cases if not wanted or part in wanted or f"{part}/{case.__name__}" in wanted])
    print(f"These cases failed: {' '.join(failed)}" if failed else "All cases passed.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
