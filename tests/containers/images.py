"""Starts the engines, and builds the images. Each function does its work once."""

import functools
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import IMAGE, NEXT_IMAGE, eventually, run

STAND_INS = Path(os.environ["PGFO_STAND_INS"])
CONTAINERFILE = "dist/container/Containerfile"
EARLIER_RELEASE, EARLIER_IMAGE = "9a1c262e", "localhost/pgfo:0.6.0"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
BUILD_SECONDS_MAX = 3600


def start(*command: str) -> None:
    with open(f"/var/log/{Path(command[0]).name}.log", "w") as log:
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


@functools.cache
def source() -> Path:
    """Returns a copy of the source tree, in which the cases may create files."""
    copy = Path(tempfile.mkdtemp(prefix="source-"))
    copy.chmod(0o755)
    run("bash", "-c", f"git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC {copy}")
    return copy


def derive(engine: str, tag: str, text: str, *files: str) -> None:
    with tempfile.TemporaryDirectory() as context:
        for file in files:
            shutil.copy(file, context)
        Path(context, "Dockerfile").write_text(text)
        run(engine, "build", "--tag", tag, context)


def import_once(tar: Path, tag: str, *changes: str) -> None:
    name = f"localhost/imported:{tar.stem}-{tar.stat().st_mtime_ns}"
    if run("docker", "image", "inspect", name, check=False).returncode:
        run("docker", "import", *(f"--change={change}" for change in changes), str(tar), name)
    run("docker", "tag", name, tag)


def compiler_with(tag: str, program: str) -> None:
    """Docker's classic builder runs every stage, so an executable that is already built takes the place of the compiler's result."""
    cargo = "#!/bin/sh\\ninstall -D /built target/release/pgfo\\n"
    text = f"FROM localhost/trixie\nCOPY {Path(program).name} /built\nRUN printf '{cargo}' >/usr/bin/cargo && chmod +x /usr/bin/cargo\n"
    derive("docker", tag, text, program)


@functools.cache
def _start_docker() -> None:
    # The images outlast the world, so that a later run compiles only if the source has changed.
    data = os.environ.get("PGFO_DOCKER_DATA", str(STAND_INS / "docker"))
    # Docker would otherwise also stop the forwarding between pods.
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    Path("/run/docker.json").write_text("{}")
    start("dockerd", "--config-file=/run/docker.json", f"--data-root={data}", "--host=unix:///run/docker.sock")
    start("/usr/bin/python3", "-m", "http.server", "--bind", "192.0.2.1", "--directory", str(STAND_INS / "repository"), "8080")
    plugins = Path(os.environ["HOME"], ".docker/cli-plugins")
    plugins.mkdir(parents=True)
    (plugins / "docker-compose").symlink_to(shutil.which("docker-compose") or "")
    eventually(lambda: run("docker", "info"), 60)
    remove_containers()
    run("docker", "image", "prune", "--force", "--filter", "until=24h")

    import_once(STAND_INS / "trixie.tar", "localhost/trixie", f"ENV PATH={PATH}")
    for major, data, volume in ((17, "/var/lib/postgresql/data", "/var/lib/postgresql/data"),
                                (18, "/var/lib/postgresql/18/docker", "/var/lib/postgresql")):
        arguments = (f"--build-arg={argument}" for argument in (f"MAJOR={major}", f"DATA={data}", f"VOLUME={volume}"))
        run("docker", "build", "--tag", f"postgres:{major}-trixie", *arguments, "-",
            stdin=Path("tests/containers/postgres.Containerfile").read_text())
    rust = re.findall(r"^ARG RUST=(.*)", Path(CONTAINERFILE).read_text(), re.MULTILINE)[0]
    if os.environ.get("PGFO_BINARY"):
        compiler_with(rust, os.environ["PGFO_BINARY"])
    else:
        import_once(next(STAND_INS.glob("rust-*.tar")), rust, "ENV CARGO_HOME=/usr/local/cargo", f"ENV PATH=/usr/local/cargo/bin:{PATH}")


def remove_containers() -> None:
    for container in run("docker", "ps", "--all", "--quiet").stdout.split():
        run("docker", "rm", "--force", container)
    for volume in run("docker", "volume", "ls", "--quiet").stdout.split():
        run("docker", "volume", "rm", volume)
    run("docker", "network", "prune", "--force")


def use_docker() -> None:
    """Gives the official names to the stand-ins, in an engine of this world. Compose rejects conda-forge's buildx."""
    os.environ.update(DOCKER_HOST="unix:///run/docker.sock", DOCKER_BUILDKIT="0")
    _start_docker()


@functools.cache
def build(tag: str, *arguments: str) -> None:
    use_docker()
    options = " ".join(f"--build-arg {argument}" for argument in arguments)
    run("make", "image", f"IMAGE={tag}", f"BUILD_ARGS={options}", cwd=source(), timeout=BUILD_SECONDS_MAX)


def with_docker() -> None:
    use_docker()
    build(IMAGE, "BASE=postgres:17-trixie")
    build(NEXT_IMAGE, "BASE=postgres:18-trixie", "PREVIOUS=17")


@functools.cache
def earlier_release() -> Path:
    """Builds the image of the earlier release, and returns its chart."""
    use_docker()
    tree = Path(tempfile.mkdtemp(prefix="earlier-"))
    run("bash", "-c", f"git archive {EARLIER_RELEASE} dist contrib | tar -xC {tree}")
    compiler_with("localhost/earlier-compiler", os.environ["PGFO_OLD_BINARY"])
    run("docker", "build", "--file", CONTAINERFILE, "--tag", EARLIER_IMAGE, "--build-arg=BASE=postgres:17-trixie",
        "--build-arg=RUST=localhost/earlier-compiler", ".", cwd=tree)
    return tree / "contrib/helm/pgfo"


@functools.cache
def _build_with_podman() -> None:
    with tempfile.TemporaryDirectory() as directory:
        program = os.environ.get("PGFO_BINARY")
        if not program:
            with_docker()
            program = f"{directory}/pgfo"
            run("bash", "-c", f"docker run --rm --entrypoint cat {IMAGE} /usr/bin/pgfo >{program} && chmod 755 {program}")
        derive("podman", "localhost/program", f"FROM scratch\nCOPY {Path(program).name} /pgfo\n", program)
    settings = ["PG_MAJOR=15", "LANG=C.UTF-8", f"PATH={PATH}:/usr/lib/postgresql/15/bin"]
    run("podman", "import", *(f"--change=ENV {setting}" for setting in settings), str(STAND_INS / "bookworm-15.tar"), "localhost/base")
    arguments = "--pull-never --isolation chroot --build-arg BASE=localhost/base --build-arg PROGRAM=localhost/program"
    run("make", "image", "ENGINE=podman", f"IMAGE={IMAGE}", f"BUILD_ARGS={arguments}", cwd=source())
    derive("podman", NEXT_IMAGE, f"FROM {IMAGE}\nLABEL release=next\n")
    start("podman", "system", "service", "--time", "0", "unix:///run/podman.sock")
    eventually(lambda: run("podman", "--url", "unix:///run/podman.sock", "version"), 60)


def with_podman() -> None:
    _build_with_podman()
    os.environ["DOCKER_HOST"] = "unix:///run/podman.sock"
