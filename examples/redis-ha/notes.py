"""A list of notes: POST /TEXT adds one, and GET / lists all. It knows only the name `redis`, and nothing of replicas."""

import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Notes(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.answer(200, b"")
        else:
            self.ask(["GET", "notes"])

    def do_POST(self) -> None:
        # Redis answers before it replicates. WAIT counts the secondaries that have the note.
        self.ask(["APPEND", "notes", f"{self.path[1:]} "], ["WAIT", "1", "2000"])

    def ask(self, *commands: list[str]) -> None:
        try:
            with socket.create_connection(("redis", 6379), timeout=8) as connection, connection.makefile("rb") as replies:
                for words in commands:
                    parts = (b"$%d\r\n%s\r\n" % (len(word), word) for word in map(str.encode, words))
                    connection.sendall(b"*%d\r\n%s" % (len(words), b"".join(parts)))
                    reply = replies.readline().strip()
                    if reply in (b"", b":0") or reply.startswith(b"-"):
                        raise OSError(f"{words[0]} has failed: {reply!r}")
                status, body = 200, replies.read(max(int(reply[1:]), 0)) if reply.startswith(b"$") else b""
        except OSError as error:
            status, body = 503, str(error).encode()
        self.answer(status, body + b"\n")

    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8000), Notes).serve_forever()
