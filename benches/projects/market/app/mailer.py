"""Confirms the shipped orders by mail. It keeps one connection to the database, without a time limit."""

import time
from contextlib import closing
from pathlib import Path

import psycopg2
from common import ask
from database import ADDRESS

HEARTBEAT = Path("/tmp/heartbeat")


def confirm_orders() -> None:
    with closing(psycopg2.connect(ADDRESS, connect_timeout=2)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        while True:
            cursor.execute("SELECT id FROM orders WHERE state = 'shipped'")
            HEARTBEAT.touch()
            for (order,) in cursor.fetchall():
                ask("mail", f"/send?{order}", "POST")
                cursor.execute("UPDATE orders SET state = 'confirmed' WHERE id = %s", (order,))
            time.sleep(0.3)


while True:
    try:
        confirm_orders()
    except (OSError, psycopg2.Error) as error:
        print(f"starting again: {error}")
        time.sleep(0.5)
