#!/usr/bin/env python3
"""Starts one PostgreSQL project with every pair of commands, while a client writes rows.

The commands are `docker-compose up` and mesita's `up`, `dev`, `with`, `run` and `deploy`. Each pair runs one after the
other, and at the same moment. A pair fails if two servers use the data at once, if an acknowledged row is missing
afterwards, if a command neither starts nor ends, or if a container or a network is left. All pairs take
about a quarter of an hour.

MESITA and COMPOSE name the programs (default: `mesita` and `docker-compose`). Needs `docker` and the image postgres:15.
"""

import argparse
import contextlib
import itertools
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

MESITA = os.environ.get("MESITA", "mesita")
COMPOSE = shlex.split(os.environ.get("COMPOSE", "docker-compose"))
IMAGE = "postgres:15"
DATA = "/var/lib/postgresql/data"
COMMANDS = ["compose", "up", "dev", "with", "run", "deploy"]
# What the commands that stay in the foreground print once the server runs.
READY = {"dev": '"event":"ready"', "with": '"event":"ready"', "run": "job-runs"}
# Maximum time for anything that the script waits for, in seconds.
DEADLINE = 120
# The kernel tells exactly whether two servers overlap: each one holds a lock on a file beside the data.
SERVER = (
    f"exec 9>{DATA}/lock; flock -n 9 || hostname >>{DATA}/second-servers; "
    "exec docker-entrypoint.sh postgres"
)
SERVER_VARIABLES = {"PGDATA": f"{DATA}/pg", "POSTGRES_HOST_AUTH_METHOD": "trust"}
PSQL = ["psql", "-h", "127.0.0.1", "-U", "postgres", "-v", "ON_ERROR_STOP=1", "-qAtc"]


def docker(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["docker", *words],
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
    )


def wait_until(condition: Callable[[], object]) -> bool:
    """Returns whether the condition came true in time."""
    end = time.monotonic() + DEADLINE
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True


class Project:
    """The folder and the data of the project. All pairs use them, so each one also checks the earlier rows."""

    def __init__(self, top: Path, has_bind_mount: bool) -> None:
        self.top = top
        self.name = "writers" + os.urandom(4).hex()
        self.folder = top / self.name
        self.folder.mkdir()
        self.source = f"{self.name}_data"
        if has_bind_mount:
            self.source = str(self.folder / "data")
        self.acknowledged: set[int] = set()
        self.numbers = itertools.count()
        db = {
            "image": IMAGE,
            "command": ["sh", "-c", SERVER],
            "environment": SERVER_VARIABLES,
            "volumes": [f"{self.source if has_bind_mount else 'data'}:{DATA}"],
            "labels": {"two-writers": self.name},
            "healthcheck": {
                "test": "pg_isready -h 127.0.0.1",
                "interval": "1s",
                "retries": DEADLINE,
            },
        }
        job = {
            "image": IMAGE,
            "command": ["sh", "-c", f"echo {READY['run']}; exec sleep 1000"],
            "init": True,
            "profiles": ["tools"],
            "depends_on": {"db": {"condition": "service_healthy"}},
        }
        file = {"services": {"db": db, "job": job}, "volumes": {"data": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(file))
        self.inspect("create table rows (number int primary key)")

    def servers(self) -> list[str]:
        return docker("ps", "-qf", f"label=two-writers={self.name}").stdout.split()

    def containers(self) -> list[str]:
        """All containers that mount the data or have a name of the project."""
        filters = [f"volume={self.source}", f"name={self.name}"]
        return [i for one in filters for i in docker("ps", "-aqf", one).stdout.split()]

    def remove_networks(self) -> list[str]:
        """Removes the networks of the project, of which an engine has only about 30. Returns their names."""
        shown = ["--format={{.ID}} {{.Name}}", f"--filter=name={self.name}"]
        lines = docker("network", "ls", *shown).stdout.splitlines()
        networks = dict(line.split() for line in lines)
        for network in networks:
            docker("network", "rm", network)
        return list(networks.values())

    def inspect(self, query: str) -> tuple[list[str], list[str]]:
        """Starts a server of the script's own. Returns its answer, and the servers that found the data in use."""
        variables = [f"--env={key}={value}" for key, value in SERVER_VARIABLES.items()]
        options = ["--network=none", f"--volume={self.source}:{DATA}", *variables]
        server = docker("run", "-d", *options, IMAGE, "sh", "-c", SERVER).stdout.strip()
        try:
            found = docker("exec", server, "cat", f"{DATA}/second-servers")

            def has_settled() -> bool:
                answer = docker("exec", server, *PSQL, "select 1")
                return answer.returncode == 0 or "not running" in answer.stderr

            if server:
                wait_until(has_settled)
            rows = docker("exec", server, *PSQL, query)
            if rows.returncode != 0:
                log = docker("logs", "--tail=5", server).stderr
                raise RuntimeError(f"the data does not open: {rows.stderr}{log}")
            return rows.stdout.split(), found.stdout.split()
        finally:
            docker("stop", server)
            docker("rm", "-v", server)

    @contextlib.contextmanager
    def client(self) -> Iterator[None]:
        """Writes to every server of the project, and notes the rows that were acknowledged."""
        is_done = threading.Event()

        def write() -> None:
            while not is_done.wait(0.05):
                for server, number in zip(self.servers(), self.numbers, strict=False):
                    query = f"insert into rows values ({number})"
                    if docker("exec", server, *PSQL, query).returncode == 0:
                        self.acknowledged.add(number)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()

    def has_new_rows(self) -> bool:
        wanted = len(self.acknowledged) + 3
        wait_until(lambda: len(self.acknowledged) >= wanted or not self.servers())
        return len(self.acknowledged) >= wanted

    def remove(self) -> None:
        for container in self.containers():
            docker("rm", "-fv", container)
        self.remove_networks()
        # The files belong to the server's user.
        mount = f"--volume={self.source}:{DATA}"
        docker("run", "--rm", "--network=none", mount, IMAGE, "rm", "-r", f"{DATA}/pg")
        docker("volume", "rm", f"{self.name}_data")


class Program:
    """A program that runs in the folder of the project, with its output in a file."""

    def __init__(self, project: Project, home: str, words: list[str]) -> None:
        variables = {
            key: value
            for key, value in os.environ.items()
            if not key.startswith(("MESITA_", "XDG_", "COMPOSE_"))
        }
        for part in ("MASTER", "AGENT", "MARATHON", "DNS", "PEER"):
            variables[f"MESITA_{part}_ADDR"] = "127.0.0.1:0"
        variables["MESITA_DOCKER_HOST_PATHS"] = str(project.folder)
        for name in ("XDG_STATE_HOME", "XDG_CONFIG_HOME", "MESITA_CONFIG_DIR"):
            variables[name] = str(project.top / home)
        descriptor, path = tempfile.mkstemp(dir=project.top)
        self.log = Path(path)
        self.process = subprocess.Popen(
            words,
            cwd=project.folder,
            env=variables,
            stdin=subprocess.PIPE if "with" in words else subprocess.DEVNULL,
            stdout=descriptor,
            stderr=descriptor,
        )
        os.close(descriptor)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def verdict(self, ready: str | None = None) -> str:
        """Waits until the program has ended, or has printed `ready`."""

        def is_ready() -> bool:
            return ready is not None and ready in self.output()

        if not wait_until(lambda: is_ready() or self.process.poll() is not None):
            return "HANGS"
        code = self.process.poll()
        return "ran" if is_ready() or code == 0 else f"refused ({code})"

    def end(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        if not wait_until(lambda: self.process.poll() is not None):
            self.process.kill()
        self.process.communicate()


@dataclass
class Pair:
    first: str
    second: str
    is_race: bool
    # Time between the two starts of a race, in seconds.
    delay: float = 0


def prepare(
    project: Project, command: str, home: str, stack: contextlib.ExitStack
) -> Callable[[], Program]:
    """Returns a function that starts a command. `stack` gets what undoes it."""
    down = [*COMPOSE, "down"] if command == "compose" else [MESITA, "down"]
    words = {
        "compose": [*COMPOSE, "up", "-d"],
        "up": [MESITA, "up", "-d"],
        "dev": [MESITA, "dev", "--json"],
        "with": [MESITA, "with", "compose.yaml"],
        "run": [MESITA, "run", "-T", "job"],
        "deploy": [MESITA, "deploy"],
    }[command]
    if command == "deploy":
        data = tempfile.mkdtemp(dir=project.top)
        options = ["--json", "--bootstrap", "--data-dir", data]
        node = Program(project, home, [MESITA, "node", *options])
        # A node leaves its tasks and networks when it stops.
        reap = [MESITA, "reap", "--data-dir", data]
        stack.callback(lambda: Program(project, home, reap).verdict())
        stack.callback(node.end)
        if node.verdict(READY["dev"]) != "ran":
            raise RuntimeError(f"the node does not start: {node.output()}")
        line = next(one for one in node.output().splitlines() if READY["dev"] in one)
        address = ["--addr", json.loads(line)["masters"][0]]
        words, down = words + address, down + address
    if command not in READY:
        stack.callback(lambda: Program(project, home, down).verdict())

    def start() -> Program:
        program = Program(project, home, words)
        stack.callback(program.end)
        return program

    return start


def try_pair(project: Project, pair: Pair, homes: list[str]) -> list[str]:
    """Prints one row of the table, and returns what went wrong."""
    before, problems = len(project.acknowledged), []
    with project.client(), contextlib.ExitStack() as stack:
        start_first = prepare(project, pair.first, homes[0], stack)
        start_second = prepare(project, pair.second, homes[-1], stack)
        first = start_first()
        if not pair.is_race:
            first.verdict(READY.get(pair.first))
            if not project.has_new_rows():
                problems.append("the first command started no server")
        time.sleep(pair.delay)
        second = start_second()
        verdicts = [
            first.verdict(READY.get(pair.first)),
            second.verdict(READY.get(pair.second)),
        ]
        if not project.has_new_rows() and "ran" in verdicts:
            problems.append("a command succeeded, but no server runs")
        outputs = [first.output(), second.output()]
    if "HANGS" in verdicts:
        problems.append("a command hangs")
    if not wait_until(lambda: not project.containers()):
        problems.append("containers are left")
    if networks := project.remove_networks():
        problems.append(f"networks are left: {', '.join(networks)}")
    rows, second_servers = project.inspect("select number from rows")
    missing = project.acknowledged - {int(row) for row in rows}
    if missing:
        problems.append(f"{len(missing)} rows are missing")
    if second_servers:
        problems.append("two servers ran")
    cells = [
        "at once" if pair.is_race else "in turn",
        f"{pair.first}: {verdicts[0]}",
        f"{pair.second}: {verdicts[1]}",
        str(len(project.acknowledged) - before),
        "; ".join(problems) or "ok",
    ]
    print("| " + " | ".join(cells) + " |", flush=True)
    if problems:
        print("\n---\n".join(output[-2000:] for output in outputs), file=sys.stderr)
    return problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=COMMANDS, help="only pairs with this command")
    parser.add_argument("--races", action="store_true", help="only pairs at once")
    parser.add_argument(
        "--delay",
        type=float,
        default=0,
        help="seconds by which the first command of a race leads, because docker-compose starts more slowly",
    )
    parser.add_argument("--bind", action="store_true", help="keep the data in a folder")
    parser.add_argument(
        "--two-users",
        action="store_true",
        help="give each command its own state directory, so that only the agents keep them apart",
    )
    arguments = parser.parse_args()
    in_turn = [] if arguments.races else itertools.product(COMMANDS, repeat=2)
    at_once = itertools.combinations_with_replacement(COMMANDS, 2)
    pairs = [Pair(first, second, False) for first, second in in_turn]
    pairs += [Pair(first, second, True, arguments.delay) for first, second in at_once]
    pairs = [one for one in pairs if arguments.only in (None, one.first, one.second)]
    # Two runs of docker-compose say nothing about mesita.
    pairs = [one for one in pairs if {one.first, one.second} != {"compose"}]
    homes = ["one", "two"] if arguments.two_users else ["one"]
    failures = 0
    print("| start | first | second | rows | result |\n|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="two-writers-") as top:
        project = Project(Path(top).resolve(), arguments.bind)
        try:
            for pair in pairs:
                try:
                    has_failed = bool(try_pair(project, pair, homes))
                except RuntimeError as error:
                    print(f"{pair}: {error}", flush=True)
                    has_failed = True
                if has_failed:
                    # Damaged data must not fail the next pairs.
                    failures += 1
                    project.remove()
                    project = Project(project.top, arguments.bind)
        finally:
            project.remove()
    print(f"{len(pairs) - failures} of {len(pairs)} pairs are right")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
