"""A list of notes: POST /TEXT adds one, and GET / lists all. It knows only the name `db`, and nothing of replicas."""

import os
import subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Notes(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.answer(200, b"")
        else:
            self.query("SELECT note FROM notes")

    def do_POST(self) -> None:
        self.query("INSERT INTO notes VALUES (:'note')")

    def query(self, statement: str) -> None:
        script = f"CREATE TABLE IF NOT EXISTS notes (note text); {statement}"
        command = ["psql", "-qAt", "-v", "ON_ERROR_STOP=1", "-v", f"note={self.path[1:]}", os.environ["DATABASE"]]
        done = subprocess.run(command, input=script.encode(), capture_output=True, check=False)
        self.answer(*((200, done.stdout) if done.returncode == 0 else (503, done.stderr)))

    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8000), Notes).serve_forever()
