"""The shop of docs/getting-started/one-server.md. `POST /ITEM` orders an item, and `GET /` lists the orders.

`shop.py migrate` applies the files in `migrations` that the database has not seen yet.
"""

import contextlib
import http.server
import pathlib
import sys
from collections.abc import Iterator
from typing import Any

import psycopg2  # type: ignore[import-untyped]

TITLE = "orders"


@contextlib.contextmanager
def transaction() -> Iterator[Any]:
    password = pathlib.Path("/run/secrets/password").read_text().strip()
    connection = psycopg2.connect(host="db", dbname="shop", user="postgres", password=password, connect_timeout=5)
    with contextlib.closing(connection), connection, connection.cursor() as cursor:
        yield cursor


def migrate() -> None:
    with transaction() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
        for file in sorted(pathlib.Path("migrations").glob("*.sql")):
            cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", [file.name])
            if cursor.rowcount == 1:
                cursor.execute(file.read_text())
                print("applied", file.name)


class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with transaction() as cursor:
            cursor.execute("SELECT item FROM orders ORDER BY item")
            items = [item for (item,) in cursor]
        self.answer(f"{TITLE}: {' '.join(items)}\n".encode())

    def do_POST(self) -> None:
        with transaction() as cursor:
            cursor.execute("INSERT INTO orders (item) VALUES (%s)", [self.path.lstrip("/")])
        self.answer(b"")

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1:] == ["migrate"]:
    migrate()
else:
    http.server.ThreadingHTTPServer(("", 8000), Shop).serve_forever()
