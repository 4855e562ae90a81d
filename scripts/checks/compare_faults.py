"""Compares what programs see under each fault of a link with the same fault made by nftables.

    PYTHONPATH=src/python MESITA_BIN=target/debug/mesita python3 scripts/checks/compare_faults.py

It needs root, nft and the image busybox. Its rules are in the network namespaces of its own containers. nftables cannot delay
packets; benches/projects measures delays.
"""

import ctypes
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import mesita

COMPOSE = """
name: compare
services:
  web: {image: busybox, command: sleep 3600}
  db: {image: busybox, command: sleep 3600, scale: 2}
"""
SILENCE_SECONDS = 0.5
DATAGRAMS = 1000
# The number of datagrams that arrive under a random loss differs by less than this.
DATAGRAM_TOLERANCE = 100


@dataclass(frozen=True)
class Host:
    """An address in the network namespace of a process."""

    pid: int
    address: str

    def open(self, kind: socket.SocketKind, port: int = 0) -> socket.socket:
        libc = ctypes.CDLL(None, use_errno=True)
        with open("/proc/self/ns/net") as own, open(f"/proc/{self.pid}/ns/net") as other:
            if libc.setns(other.fileno(), 0) != 0:
                raise OSError(ctypes.get_errno(), "setns needs root")
            opened = socket.socket(type=kind)
            libc.setns(own.fileno(), 0)
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        opened.settimeout(SILENCE_SECONDS)
        opened.bind((self.address, port))
        return opened


@contextmanager
def nftables(host: Host, incoming: str, outgoing: str) -> Iterator[None]:
    nft = ["nsenter", "--net", "--target", str(host.pid), "nft"]
    chains = [f"chain {hook}s {{ type filter hook {hook} priority 0; {rule}; }};" for hook, rule in [("input", incoming), ("output", outgoing)]]
    subprocess.run([*nft, f"table ip fault {{ {' '.join(chains)} }}"], check=True)
    yield
    subprocess.run([*nft, "delete table ip fault"], check=True)


def outcome(action: Callable[[], object]) -> str:
    try:
        action()
    except TimeoutError:
        return "silent"
    except ConnectionError:
        return "reset"
    return "works"


def send(sender: socket.socket, receiver: socket.socket) -> None:
    sender.send(b"a")
    try:
        if not receiver.recv(1):
            raise ConnectionResetError
    except TimeoutError:
        # nftables resets only the sender.
        sender.send(b"")
        raise


def count_datagrams(client: Host, server: Host, port: int) -> int:
    """Sends 1 MB in about a second."""
    with client.open(socket.SOCK_DGRAM) as sender, server.open(socket.SOCK_DGRAM, port) as receiver:
        receiver.setblocking(False)
        count, began = 0, time.monotonic()
        for number in range(DATAGRAMS + 500):
            time.sleep(max(0, began + number / 1000 - time.monotonic()))
            with suppress(PermissionError):
                if number < DATAGRAMS:
                    sender.sendto(bytes(972), receiver.getsockname())
            with suppress(BlockingIOError):
                while receiver.recv(1):
                    count += 1
        return count


def observe(client: Host, server: Host, port: int, fault: Callable[[], AbstractContextManager[object]]) -> tuple[list[str], int]:
    """What happens to data towards the server, data towards the client and a new connection; and the datagrams that arrive."""
    with ExitStack() as sockets:
        listener = sockets.enter_context(server.open(socket.SOCK_STREAM, port))
        listener.listen()

        def connect() -> tuple[socket.socket, socket.socket]:
            near = sockets.enter_context(client.open(socket.SOCK_STREAM))
            near.connect(listener.getsockname())
            far = sockets.enter_context(listener.accept()[0])
            far.settimeout(SILENCE_SECONDS)
            return near, far

        there, back = connect(), connect()
        with fault():
            seen = [outcome(lambda: send(*there)), outcome(lambda: send(back[1], back[0])), outcome(lambda: send(*connect()))]
            return seen, count_datagrams(client, server, port)


def compare(project: mesita.Project) -> bool:
    def inspect(name: str, template: str) -> str:
        return subprocess.check_output(["docker", "inspect", "--format", template, name], text=True).strip()

    def container(name: str) -> Host:
        pid, address = inspect(f"{project.name}-{name}", "{{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}").split()
        return Host(int(pid), address)

    web, db1, db2 = map(container, ["web-1", "db-1", "db-2"])
    test = Host(os.getpid(), inspect(f"{project.name}-web-1", "{{range .NetworkSettings.Networks}}{{.Gateway}}{{end}}"))
    # An address of this machine that is not in the project's network.
    outside = Host(os.getpid(), subprocess.check_output(["hostname", "-I"], text=True).split()[0])
    link, hang, reset = project.link("web", "db"), "tcp flags psh drop; meta l4proto udp drop", "tcp flags psh reject with tcp reset"
    loss, rate = "numgen random mod 100 < 30 drop", "limit rate over 50000 bytes/second drop"
    one_replica, one_port = (f"ip saddr {db2.address} drop", f"ip daddr {db2.address} drop"), ("th sport 7 drop", "th dport 7 drop")
    others = (f"ip saddr != {test.address} drop", f"ip daddr != {test.address} drop")
    cases: list[tuple[str, Callable[[], mesita.Outage], tuple[str, str], Host, Host, int]] = [
        ("cut", link.cut, ("drop", "drop"), web, db1, 0),
        ("cut, one way", link.one_way().cut, ("accept", "drop"), web, db1, 0),
        ("hang", link.hang, (hang, hang), web, db1, 0),
        ("reset", link.reset, (reset, reset), web, db1, 0),
        ("loss", lambda: link.loss(30), (loss, loss), web, db1, 0),
        ("limit", lambda: link.limit(50_000), (rate, rate), web, db1, 0),
        ("replica", project.link("web", "db#2").cut, one_replica, web, db2, 0),
        ("other replica", project.link("web", "db#2").cut, one_replica, web, db1, 0),
        ("port", project.link("web", "db:7").cut, one_port, web, db1, 7),
        ("other port", project.link("web", "db:7").cut, one_port, web, db1, 8),
        ("isolate", lambda: project.isolate("web"), others, db2, web, 0),
        ("isolate, from the test", lambda: project.isolate("web"), others, test, web, 0),
        ("@test, cut", project.link("@test", "web").cut, ("drop", "drop"), test, web, 0),
        ("@test, one way", project.link("@test", "web").one_way().cut, ("drop", "accept"), test, web, 0),
        ("@HOST, hang", project.link("web", f"@{outside.address}").hang, (hang, hang), web, outside, 0),
        ("@HOST, reset", project.link("web", f"@{outside.address}").reset, (reset, reset), web, outside, 0),
        ("@HOST, other port", project.link("web", f"@{outside.address}:7").cut, one_port, web, outside, 0),
    ]
    all_agree = True
    for name, fault, rules, client, server, port in cases:
        ours, theirs = observe(client, server, port, fault), observe(client, server, port, partial(nftables, web, *rules))
        agrees = (ours[0] == theirs[0] or name == "loss") and abs(ours[1] - theirs[1]) < DATAGRAM_TOLERANCE
        print(f"{'same' if agrees else 'DIFFERS':8}{name:24}mesita {ours}  nftables {theirs}", flush=True)
        all_agree &= agrees
    return all_agree


def main() -> int:
    with tempfile.TemporaryDirectory() as folder, mesita.Cluster() as cluster:
        Path(folder, "compose.yaml").write_text(COMPOSE)
        with cluster.up(folder) as project:
            return 0 if compare(project) else 1


if __name__ == "__main__":
    sys.exit(main())
