"""Writes numbers through one session for as long as it lasts, and prints each outcome with its time and the synchronous standbys."""

import itertools
import sys
import time

import psycopg2

OPTIONS = "user=postgres password=TOPSECRET connect_timeout=3 tcp_user_timeout=8000 keepalives_idle=3 keepalives_interval=1"
INSERT = "INSERT INTO numbers VALUES (%s) RETURNING current_setting('synchronous_standby_names') <> ''"


def main() -> None:
    connection = None
    for number in itertools.islice(itertools.count(), 100_000):
        try:
            connection = connection or psycopg2.connect(f"{sys.argv[1]} {OPTIONS}")
            with connection, connection.cursor() as cursor:
                cursor.execute(INSERT, [number])
                outcome = "synchronous" if cursor.fetchone()[0] else "alone"
        except psycopg2.Error:
            connection, outcome = None, "error"
        print(number, time.monotonic(), outcome, flush=True)
        time.sleep(0.05 if connection else 0.5)


main()
