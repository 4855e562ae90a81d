"""The way to PostgreSQL."""

from contextlib import closing
from typing import Any

import psycopg2

ADDRESS = "host=db user=postgres sslmode=disable gssencmode=disable"


def query(statement: str, *values: Any) -> list[tuple[Any, ...]]:
    """Runs one statement on a connection of its own, with time limits."""
    with closing(psycopg2.connect(ADDRESS, connect_timeout=2, tcp_user_timeout=2000)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []
