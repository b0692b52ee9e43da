"""Repeats a statement with psycopg, and prints each result. The arguments are the connection string and the statement."""

import sys
import time

import psycopg

conninfo, statement = sys.argv[1:]
while True:
    try:
        with psycopg.connect(conninfo, autocommit=True) as connection:
            while True:
                print(*connection.execute(statement).fetchone(), sep="|", flush=True)
                time.sleep(0.02)
    except psycopg.OperationalError as error:
        print(error, file=sys.stderr)
        time.sleep(0.02)
