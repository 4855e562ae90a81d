"""The clients of failover.sh, and their judge.

`write FOLDER` writes to PostgreSQL and to etcd without end, by the name of each service and by that of each replica. It appends
`TIME NAME KEY` to FOLDER/HOST.log for each acknowledged write. `judge FOLDER SINCE HOST…` prints how long writes have paused, and
fails if the name of a service was more than 2 s behind those of its replicas.
"""

import base64
import itertools
import json
import socket
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

MAX_LATENESS_SECONDS = 2
INTERVAL_SECONDS = 0.2


def write_rows(name: str) -> Iterator[str]:
    import psycopg2  # type: ignore[import-untyped]

    with closing(psycopg2.connect(f"postgres://postgres:example@{name}?connect_timeout=10&tcp_user_timeout=10000")) as connection:
        connection.autocommit = True
        while True:
            key = uuid.uuid4().hex
            try:
                connection.cursor().execute("INSERT INTO rows VALUES (%s)", [key])
            except psycopg2.errors.ReadOnlySqlTransaction:
                key = ""
            yield key


def write_keys(name: str) -> Iterator[str]:
    with closing(HTTPConnection(name, 2379, timeout=1)) as connection:
        while True:
            key = uuid.uuid4().hex
            connection.request("POST", "/v3/kv/put", json.dumps({"key": base64.b64encode(f"/rows/{key}".encode()).decode()}))
            yield key if "header" in json.load(connection.getresponse()) else ""


def write(folder: Path, name: str) -> None:
    with (folder / f"{socket.gethostname()}.log").open("a", buffering=1) as log:
        while True:
            try:
                for key in write_rows(name) if name.startswith("db") else write_keys(name):
                    if key:
                        log.write(f"{time.time():.3f} {name} {key}\n")
                    time.sleep(INTERVAL_SECONDS)
            except Exception as error:  # noqa: BLE001
                print(name, repr(error), flush=True)
                time.sleep(INTERVAL_SECONDS)


def judge(folder: Path, since: float, hosts: list[str]) -> int:
    end, results = time.time(), {"db": (0.0, 0.0), "etcd": (0.0, 0.0)}
    for host in hosts:
        lines = map(str.split, (folder / f"{host}.log").read_text().splitlines())
        writes = sorted((float(at), name) for at, name, _ in lines if since < float(at) < end)
        for service, (pause, lateness) in results.items():
            direct = [at for at, name in writes if name.startswith(f"{service}-")]
            for stop, resume in itertools.pairwise([since, *(at for at, name in writes if name == service), end]):
                # How long the direct clients paused meanwhile.
                times = [stop, *(at for at in direct if stop < at < resume), resume]
                shared = sum(gap for before, after in itertools.pairwise(times) if (gap := after - before) > 1)
                pause, lateness = max(pause, resume - stop), max(lateness, resume - stop - shared)
            results[service] = pause, lateness
    print("; ".join(f"{name} paused {pause:.1f} s, {late:.1f} s more than directly" for name, (pause, late) in results.items()))
    return any(late > MAX_LATENESS_SECONDS for _, late in results.values())


if sys.argv[1] == "judge":
    sys.exit(judge(Path(sys.argv[2]), float(sys.argv[3]), sys.argv[4:]))
for target in (f"{service}{replica}" for service in ("db", "etcd") for replica in ("", "-1", "-2", "-3")):
    threading.Thread(target=write, args=(Path(sys.argv[2]), target)).start()
