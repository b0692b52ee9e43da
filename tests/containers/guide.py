"""Runs the commands of the README and of docs/containers.md word for word, on Docker."""

import images
from harness import commands_of, eventually, expect, shell
from project import Project

GUIDE = "docs/containers.md"
SQL = next(line for line in commands_of(GUIDE, "From nothing to a failover").splitlines() if line.startswith("sql()"))


def follow(project: Project, *headings: str, before: str = "") -> str:
    script = "\n".join([SQL, before, *(commands_of(GUIDE, heading) for heading in headings)])
    return shell(script, project.directory)


def sql(project: Project, statement: str) -> str:
    return eventually(lambda: follow(project, before=f'sql "{statement}"'), 60)


def await_healthy(project: Project) -> None:
    eventually(lambda: project.compose("exec", "node1", "pgfo", "status"), 90)


def failover_and_restores(project: Project) -> None:
    shell(commands_of("README.md", "Try it in containers"), project.directory, images.BUILD_SECONDS_MAX)
    said = follow(project, "From nothing to a failover")
    expect("still here" in said and said.count("healthy: ") == 2, said)

    # The restore has to cross the timeline of a failover.
    follow(project, "Back up")
    sql(project, "INSERT INTO t VALUES ('after the backup')")
    project.compose("exec", "node1", "pgfo", "switchover")
    sql(project, "INSERT INTO t VALUES ('after the switchover')")
    said = follow(project, "Restore a base backup").split("note")[-1]
    expect(all(row in said for row in ("still here", "after the backup", "after the switchover")), said)
    await_healthy(project)

    after_restore = shell("date -u +%FT%T.%6NZ").strip()
    sql(project, "INSERT INTO t VALUES ('after the restore')")
    sql(project, "SELECT pg_switch_wal()")
    follow(project, "Restore a dump")
    project.compose("restart")
    expect("(4 rows)" in sql(project, "TABLE t"), "the dump lacks rows")
    await_healthy(project)

    # The first backup reaches the last commit of the restored cluster, but only with its archive.
    password = project.compose("exec", "-T", "proxy", "entrypoint", "password").stdout.strip()
    expect(len(password) == 32, "the password was not generated")
    project.compose("down")
    latest = f"POSTGRES_PASSWORD={password}\nCOMPOSE_PROJECT_NAME=latest\nPGFO_RESTORE_FROM=/backup/base/first\n"
    (project.directory / ".env").write_text(latest + "PGFO_RESTORE_TO=2020-01-01\n")
    project.compose("up", "--detach")
    eventually(lambda: expect("restore an earlier backup" in project.logs(), "the early target was not refused"))
    (project.directory / ".env").write_text(f"{latest}PGFO_RESTORE_TO={after_restore}\n")
    project.compose("up", "--detach")
    eventually(lambda: expect("set PGFO_RESTORE_TIMELINE=" in project.logs(), "the ambiguous target was not refused"))
    (project.directory / ".env").write_text(latest)
    override = project.directory / "compose.override.yaml"
    override.write_text(override.read_text().replace("PGFO_ARCHIVE:", "PGFO_RESTORE_ARCHIVE: /backup/empty, PGFO_ARCHIVE:"))
    project.compose("up", "--detach")
    eventually(lambda: expect("the WAL archive lacks" in project.logs(), "the empty archive was not refused"))
    override.write_text(override.read_text().replace("/backup/empty", "/backup/wal"))
    project.compose("up", "--wait")
    expect("after the restore" in sql(project, "TABLE t"), "the restore did not reach the end of the archive")
    await_healthy(project)
    project.destroy()


def major_upgrade(project: Project) -> None:
    (project.directory / ".env").write_text("PGFO_BASE=postgres:17-trixie\n")
    project.compose("build")
    project.compose("up", "--wait")
    sql(project, "CREATE TABLE t AS SELECT 'still here' AS note")
    follow(project, "Back up", "Major upgrade")
    expect(" 18." in sql(project, "SHOW server_version"), "the version is not 18")
    await_healthy(project)

    # The image no longer needs the old version, and a member with a new volume gets the new one.
    (project.directory / ".env").unlink()
    project.compose("build")
    project.compose("down")
    shell("docker volume rm pgfo_node2")
    project.compose("up", "--wait")
    await_healthy(project)
    project.compose("kill", "node1")
    expect("still here" in sql(project, "INSERT INTO t VALUES ('later') RETURNING (SELECT note FROM t)"), "the row is missing")
    project.destroy()


CASES = [failover_and_restores, major_upgrade]
