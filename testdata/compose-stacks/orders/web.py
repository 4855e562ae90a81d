"""Stores an order for each POST, over one database connection that it never opens again. A GET returns the version.

With DATABASE_WAIT_SECONDS, an order that fails is tried again for so long, over new connections. With UPLOADS,
each order also gets a file in that folder.
"""
import os
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

VERSION = os.environ["VERSION"]
if VERSION == "bad":
    sys.exit("this version cannot start")

database = psycopg2.connect(os.environ["DATABASE_URL"])
with database, database.cursor() as setup:
    setup.execute("SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY)")
database.autocommit = True


def store(order: str) -> None:
    global database
    deadline = time.monotonic() + float(os.environ.get("DATABASE_WAIT_SECONDS", "0"))
    while True:
        try:
            if database.closed and time.monotonic() < deadline:
                fresh = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2)
                fresh.autocommit = True
                database = fresh
            database.cursor().execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", (order,))
            return
        except psycopg2.Error:
            if time.monotonic() >= deadline:
                raise
            time.sleep(0.05)


class Orders(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.answer(200)

    def do_POST(self) -> None:
        try:
            store(self.path[1:])
        except psycopg2.Error:
            self.answer(500)
            raise
        if "UPLOADS" in os.environ:
            with open(os.path.join(os.environ["UPLOADS"], os.path.basename(self.path)), "w") as upload:
                upload.write(self.path[1:])
        self.answer(201)

    def answer(self, status: int) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION.encode())


ThreadingHTTPServer.request_queue_size = 128
with ThreadingHTTPServer(("0.0.0.0", 8000), Orders) as server:
    # Requests that have begun may finish.
    server.daemon_threads = False
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
