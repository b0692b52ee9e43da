"""What people do with the official image works with a single member, or is refused before any data is written."""

import tempfile
from pathlib import Path

import images
from harness import IMAGE, NEXT_IMAGE, commands_of, eventually, expect, run, shell
from project import Project

MEMBER = "--hostname node1 -e PGFO_MEMBERS=node1 -e PGFO_SECRET=0123456789abcdef -e POSTGRES_PASSWORD=postgres".split()
HOME = "/var/lib/postgresql"


def start(image: str, options: str) -> None:
    run("docker", "run", "--detach", "--name", "node1", *MEMBER, *options.split(), image)
    eventually(lambda: run("docker", "exec", "node1", "entrypoint", "health"), 90)


def refusal(image: str, options: str, *command: str) -> str:
    result = run("docker", "run", "--rm", *MEMBER, *options.split(), image, *command, check=False, timeout=60)
    expect(result.returncode in (2, 5), f"{options} was not refused: {result.stderr}")
    return result.stderr


def version(_: Project) -> None:
    images.with_docker()
    for command in (["postgres", "--version"], ["--version"]):
        expect("(PostgreSQL) 18." in run("docker", "run", "--rm", NEXT_IMAGE, *command).stdout, f"{command} does not show the version")


def mounts(project: Project) -> None:
    images.with_docker()
    for image in (IMAGE, NEXT_IMAGE):
        for options in ("", f"-v data:{HOME}/data", f"-v data:{HOME}/data -e PGDATA={HOME}/data/pgdata", "-v data:/data -e PGDATA=/data",
                        f"-v data:{HOME}/18/docker", f"-v data:{HOME} -e PGDATA={HOME}", f"--tmpfs {HOME}",
                        f"-v data:{HOME} -e POSTGRES_INITDB_WALDIR=/tmp/wal"):
            expect(f"mount a named volume at {HOME} itself" in refusal(image, options), f"{options} has no remedy")
    # The base of version 17 has an anonymous volume there.
    expect("anonymous volume" in refusal(IMAGE, f"-v data:{HOME} -e PGDATA={HOME}/data"), "the anonymous volume was not found")
    expect("listen_addresses" in refusal(IMAGE, f"-v data:{HOME}", "-c", "listen_addresses=localhost"), "the option was accepted")
    files = run("docker", "run", "--rm", "-v", "data:/data", IMAGE, "find", "/data", "-type", "f").stdout
    expect(not files, f"a refused start has written {files}")

    for image, options in ((NEXT_IMAGE, f"-v data:{HOME} -e PGDATA={HOME}/data/pgdata"),
                           (IMAGE, "-v other:/backup -e PGFO_VOLUME=/backup -e PGDATA=/backup/pgdata --read-only")):
        start(image, options)
        run("docker", "exec", "node1", "pgfo", "replay")
        run("docker", "rm", "--force", "node1")

    # A member that already has an anonymous volume goes on, and reports it.
    start(IMAGE, "-e PGFO_REQUIRE_VOLUME=false")
    run("docker", "stop", "node1")
    run("docker", "run", "--detach", "--name", "again", "--volumes-from", "node1", *MEMBER, IMAGE)
    eventually(lambda: expect("volume-temporary" in run("docker", "exec", "again", "pgfo", "status", "--json", check=False).stdout,
                              "the status does not report the volume"), 60)
    eventually(lambda: run("docker", "exec", "again", "psql", "--command", "CREATE TABLE t ()"), 60)
    project.destroy()


def bind_mount_of_root(project: Project) -> None:
    images.with_docker()
    for remedy in ("chown", "root"):
        directory = tempfile.mkdtemp()
        Path(directory).chmod(0o755)
        expect("chown -R 999:999" in refusal(IMAGE, f"-v {directory}:{HOME}"), "the refusal has no remedy")
        if remedy == "chown":
            run("chown", "-R", "999:999", directory)
        start(IMAGE, f"-v {directory}:{HOME}" + (" --user root" if remedy == "root" else ""))
        run("docker", "exec", "--user", "root", "node1", "pgfo", "member", "list")
        project.destroy()


def existing_volume(project: Project) -> None:
    """The official image of version 17 has its data at the top of the volume."""
    images.with_docker()
    images.build("pgfo", "BASE=postgres:17-trixie")
    old = f"docker run -d --name old --user postgres -v pgdata:{HOME}/data postgres:17-trixie"
    shell(f"{old} sh -c 'test -e $PGDATA/PG_VERSION || initdb -N -U app; exec postgres'")
    query = "docker exec old psql -h /tmp -U app postgres -c"
    eventually(lambda: shell(f"{query} 'CREATE TABLE t AS SELECT 42'"))
    expect("import the data" in refusal(IMAGE, f"-v pgdata:{HOME}"), "the data was not found")
    mounted = f"-v new:{HOME} -v pgdata:/old:ro"
    expect("docker stop" in refusal(IMAGE, mounted, "--import", "/old"), "a running database was copied")
    shell(f"""{query} 'SET allow_in_place_tablespaces = on' -c "CREATE TABLESPACE s LOCATION ''" && docker stop -t 600 old""")
    expect("tablespaces" in refusal(IMAGE, mounted, "--import", "/old"), "the tablespace was not found")
    eventually(lambda: shell(f"docker start old && {query} 'DROP TABLESPACE s' && docker stop -t 600 old"))
    expect("PG_VERSION" in refusal(IMAGE, mounted, "--import", "/backup"), "an empty directory was copied")
    expect("for node0" in refusal(IMAGE, f"{mounted} -e PGFO_MEMBERS=node0,node1", "--import", "/old"), "a second member got the data")
    copy = Path(tempfile.mkdtemp(), "cp")
    copy.write_text('#!/bin/sh -e\n/bin/cp "$@"\npg_ctl -D /old -l /dev/null start\npg_ctl -D /old stop\n')
    copy.chmod(0o755)
    starting = f"-v new:{HOME} -v pgdata:/old -v {copy}:/usr/local/bin/cp"
    expect("started during the copy" in refusal(IMAGE, starting, "--import", "/old"), "a database that has changed was accepted")

    # The volumes of the quick start are refused, whether or not their members run.
    move = commands_of("docs/containers.md", "Move a database from the official image")
    for command in ("up --wait", "down"):
        project.compose(*command.split())
        said = run("bash", "-ec", move, cwd=project.directory, check=False).stderr
        expect("COMPOSE_PROJECT_NAME" in said, said)
    (project.directory / ".env").write_text("COMPOSE_PROJECT_NAME=moved\n")
    shell(move.replace("--wait", "--detach"), project.directory)
    eventually(lambda: expect("set POSTGRES_USER" in project.logs(), "the wrong superuser was not reported"), 60)
    shell("echo POSTGRES_USER=app >>.env && docker compose up --wait", project.directory)
    expect("42" in project.compose("exec", "node2", "psql", "-U", "app", "postgres", "-c", "TABLE t").stdout, "the standby lacks the data")
    project.destroy()


def initialization(project: Project) -> None:
    """The script of the PostGIS image uses the array `psql`, also with another database."""
    images.with_docker()
    shell("mkdir -p init && echo from-file >init/password", project.directory)
    script = """echo 'CREATE TABLE t ()' >/tmp/sql; "${psql[@]}" </tmp/sql; "${psql[@]}" --dbname=postgres </tmp/sql"""
    (project.directory / "init/10.sh").write_text(script)
    (project.directory / ".env").write_text(f"PGFO_IMAGE={IMAGE}\nPOSTGRES_USER=app\nPOSTGRES_DB=shop\n")
    project.override({"services": {"node1": {"volumes": ["./init:/docker-entrypoint-initdb.d:ro"],
                                             "environment": {"POSTGRES_PASSWORD_FILE": "/docker-entrypoint-initdb.d/password"}}}})
    project.compose("up", "--wait")
    for database in ("shop", "postgres"):
        project.compose("exec", "proxy", "psql", f"postgresql://app:from-file@localhost/{database}", "-c", "TABLE t")
    project.destroy()


def incomplete_restores(project: Project) -> None:
    images.with_docker()
    archived = "-v backup:/backup -e PGFO_ARCHIVE=/backup/wal"
    start(IMAGE, f"-v first:{HOME} {archived}")
    rows = "".join(f"psql -c 'INSERT INTO t VALUES ({n})' -Atc 'SELECT pg_walfile_name(pg_switch_wal())' | tail -n 1\n" for n in range(3))
    script = f"psql -qc 'CREATE TABLE t (n int)' && pg_basebackup -c fast -D /backup/base\n{rows}"
    missing = run("docker", "exec", "node1", "sh", "-ec", script).stdout.split()[1]
    shell(f"docker stop node1 && docker rm node1 && docker run --rm -v backup:/backup {IMAGE} find /backup/wal -name {missing} -delete")

    restore = f"-v second:{HOME} {archived} -e PGFO_RESTORE_FROM=/backup/base"
    expect("PGFO_RESTORE_TO=gap" in refusal(IMAGE, restore), "the gap was not found")
    start(IMAGE, f"{restore} -e PGFO_RESTORE_TO=gap")
    expect(run("docker", "exec", "node1", "psql", "-Atc", "TABLE t").stdout == "0\n", "the restore did not reach the gap")
    shell("docker stop node1 && docker rm node1")

    # Another target needs new volumes, the archive needs a volume, and a session needs its libraries.
    options = f"-v second:{HOME} -e PGFO_ARCHIVE=/backup/wal -e PGFO_RESTORE_FROM=/backup/base {IMAGE} -c session_preload_libraries=typo"
    run("docker", "run", "--detach", "--name", "node1", *MEMBER, *options.split())
    for words in ("was not restored", "/backup/wal is on", "previous settings"):
        eventually(lambda: expect(words in run("docker", "exec", "node1", "pgfo", "status", "--json", check=False).stdout, words), 60)
    project.destroy()


CASES = [version, mounts, bind_mount_of_root, existing_volume, initialization, incomplete_restores]
