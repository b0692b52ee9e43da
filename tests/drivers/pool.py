"""Like client.py, but takes a connection from psycopg's pool for each statement."""

import sys
import time

import psycopg
from psycopg_pool import ConnectionPool

conninfo, statement = sys.argv[1:]
pool = ConnectionPool(conninfo, open=True, reconnect_timeout=0.1, reconnect_failed=ConnectionPool.check)
while True:
    try:
        with pool.connection() as connection:
            row = connection.execute(statement).fetchone()
        print(*row, sep="|", flush=True)
    except psycopg.OperationalError as error:
        print(error, file=sys.stderr)
        pool.drain()
    time.sleep(0.02)
