#!/usr/bin/env python3
"""Writes odd but valid compose projects for check_kubernetes.py.

    scripts/checks/odd_projects.py target/odd --count 40 --seed 0 && scripts/checks/check_kubernetes.py target/odd/*

The folder of each project has its seed in its name, so `--count 1 --seed 7` writes `odd-7` again.
The projects are only for exports: their image does not exist, and some ask for privileges.
"""

import argparse
import json
from pathlib import Path
from random import Random
from typing import Any

Json = dict[str, Any]


class OneOf:
    """A template for one of its values."""

    def __init__(self, *values: object) -> None:
        self.values = values


class SomeOf(OneOf):
    """A template for a list with at least one of its values."""


# fmt: off
LONG = "long-" * 11
# The names in a row collide as DNS labels, or with names that the export derives.
NAMES = [
    ["my_db", "my.db", "my-db-2"], ["Web", "web-public", "wait-for-web"], ["1st", "x-1st", "007"],
    [LONG + "a", LONG + "b", LONG + "C.d"], ["no", "null", "1e3"], ["_a.-b-", "default", "tasks"],
]
RESOURCES = ["Data_1", "data.1", "9", "memory", LONG + "a", LONG + "b"]
FILES = ["a b", "a_b", "..data", ".hidden", "größe", "sub/a..b", "1", "y" * 250]
TEXT = OneOf("", "no", "0123", "12:30", "~", " a: b #", "$$(A) $$$$", "a\n\n b\n", "\tü\u2028\"'\\", "<" * 2000)
DURATION = OneOf("1ms", "1500ms", "10m", "1h1m1s", "9999h")
DOMAINS = ["Corp.Example.", "a_b.example", "1.example", "-a.example", "localhost", "010.0.0.1", f"{LONG}a." * 4 + "test"]
KEYS = ["a", "A.b-c", "1", "no", "a b", "ü", "_a", "a/b/c", "Example.COM/Key", "a_b/c", "k" * 64, f"{LONG}a." * 5 + "a/b"]
PAIRS = {f"{key}?": TEXT for key in KEYS}
NODE_LABELS = [f"node.labels.{key}" for key in ["zone", "Disk_Type", "Example.com/a", "a/b/c", "a_b/c", "_a"]]
PROGRAM = {
    "image": OneOf("odd.invalid/a", "odd.invalid:5000/a__b/c:V1.0", "odd.invalid/a@sha256:" + "0" * 64),
    "command": ["run", TEXT, TEXT], "entrypoint?": OneOf([], ["/a b", TEXT]), "working_dir?": OneOf("/", "/a b/../c"),
    "environment?": PAIRS, "labels?": PAIRS, "annotations?": PAIRS, "tty?": True, "init?": True,
    "user?": OneOf("0", "root:root", "www", "1000:staff", "007:08", ":5", "2147483647", "4294967294"),
    "group_add?": SomeOf("audio", 0, "44", "4294967294"), "privileged?": True, "read_only?": True,
    "cap_add?": SomeOf("ALL", "CAP_SYS_ADMIN", "net_admin"), "cap_drop?": SomeOf("all", "cap_chown"),
    "security_opt?": [OneOf("no-new-privileges", "no-new-privileges:true", "seccomp:unconfined")],
    "restart?": OneOf("no", "always", "on-failure:3", "on-failure:4000000000"),
    "stop_grace_period?": OneOf("0s", DURATION), "pid?": "host", "ulimits?": {"nofile": 5},
    "post_start?": [{"command": ["run", TEXT]}],
    "healthcheck?": {
        "test": OneOf(["CMD", "check", TEXT], "curl http://web/ $$(id)", ["NONE"]), "interval?": DURATION,
        "timeout?": DURATION, "start_period?": DURATION, "retries?": OneOf(0, 1, 4000000000),
    },
}
MOUNTS = {
    "volumes?": SomeOf(
        *(f"{name}:/volumes/{name}" for name in RESOURCES), "/anonymous/", "./files:/all files:ro", "./missing:/missing",
        OneOf(*(f"./files/{name}:/file" for name in FILES)), "./files/sub/:/sub", OneOf("/:/host:ro", "/srv/../opt:/host"),
        {"type": "volume", "source": "9", "target": "/a:b", "volume": {"subpath": OneOf("a/b", "./a/", "a/../b")}},
        OneOf("/dev/shm:/dev/shm", {"type": "tmpfs", "target": "/dev/shm", "tmpfs?": {"size": OneOf(0, "1g")}}),
        "/run:/host-run:ro",
    ),
    "tmpfs?": SomeOf("/run:size=10%,noexec", "/tmp/:size=1k,ro"), "shm_size?": OneOf(1, "1.5gb"),
    "configs?": SomeOf(*({"source": name, "target": f"/configs/{name}", "mode?": 0o555} for name in RESOURCES)),
    "secrets?": SomeOf(*RESOURCES),
}
NETWORK = {
    "hostname?": OneOf("Upper", "a.example", "1", "h" * 63), "dns?": SomeOf("192.0.2.1", "2001:db8::1"),
    "dns_search?": OneOf(".", SomeOf(*DOMAINS), [f"{number}.{LONG}a.{LONG}b" for number in range(33)]),
    "dns_opt?": ["ndots:2"], "expose?": SomeOf(1, "80/udp", "65535", "7000-7002"),
    "extra_hosts?": {
        f"{name}?": OneOf("192.0.2.1", "[2001:DB8:0::1]", "::ffff:192.0.2.1", "0.0.0.0", "host-gateway") for name in DOMAINS
    },
    "networks?": {"default": {"aliases": SomeOf("Cache", "a.b", "web-public", "my-db", "2", LONG + "z")}},
    "sysctls?": {"net.core.somaxconn": 1024, "kernel.sem?": "1 2 3 4"},
}
DEPLOY = {
    "resources?": {
        "limits?": {"cpus": OneOf("0", "0.015", "64"), "memory": OneOf("6291457", "1.5g")},
        "reservations?": {"cpus": OneOf("0.001", "0.01"), "memory": "6m"},
    },
    "update_config?": {
        "parallelism?": OneOf(0, 100, 4000000000), "delay": DURATION, "order?": OneOf("start-first", "stop-first"),
    },
}
PLACEMENT = {
    "constraints?": SomeOf("node.role == manager", "node.hostname != A_b.", *(f"{key} == 1" for key in NODE_LABELS)),
    "preferences?": SomeOf(*({"spread": key} for key in NODE_LABELS)), "max_replicas_per_node?": OneOf(1, 2),
}
INGRESS = {"host?": SomeOf("*.Example.com", "192.0.2.1", *DOMAINS), "path?": SomeOf("/", "/A/", "/a:b/..c"), "port": 81}
SCHEDULE = {
    "cron": OneOf("@weekly", "0 0 * * SAT-SUN", "0 0 * * 1-7/2", "30 5-59/20 3 * jul *", "0 0 L * *", "0 0 29 2 *"),
    "time_zone?": OneOf("utc", "europe/berlin", "Etc/GMT+5", "EST5EDT", "america/port-au-prince"),
    "overlap?": OneOf("queue", "replace", "allow"), "missed?": "skip", "timeout?": OneOf("1500ms", "24h"), "retries?": 10,
}
AUTOSCALE = {"max": OneOf(1, 10000), "cpus": OneOf(0.001, 64), "up_cooldown?": DURATION, "down_cooldown?": DURATION}
MODES = OneOf(
    {"deploy": DEPLOY | {"replicas?": OneOf(0, 2), "placement": PLACEMENT}, "x-mesita": {"ingress": INGRESS}},
    {"deploy": DEPLOY, "x-mesita": {"autoscale": AUTOSCALE, "ingress?": INGRESS}},
    {"deploy": DEPLOY | {"mode?": "global"}},
    {"x-mesita": {"schedule": SCHEDULE}},
)
CONDITION = OneOf("service_started", "service_completed_successfully")
# fmt: on
OPTIONAL_KEY_PROBABILITY = 0.4


def fill(rng: Random, template: object) -> Any:
    """Makes the choices in a template. A key that ends with `?` is optional."""
    if isinstance(template, SomeOf):
        count = rng.randint(1, len(template.values))
        return fill(rng, rng.sample(template.values, count))
    if isinstance(template, OneOf):
        return fill(rng, rng.choice(template.values))
    if isinstance(template, list):
        return [fill(rng, item) for item in template]
    if isinstance(template, dict):
        return {
            key.removesuffix("?"): fill(rng, value)
            for key, value in template.items()
            if not key.endswith("?") or rng.random() < OPTIONAL_KEY_PROBABILITY
        }
    return template


def service(rng: Random, earlier: Json) -> Json:
    """A service that may depend on the earlier ones, and has other host ports than they have."""
    port = 8000 + 10 * len(earlier)
    ports = SomeOf(
        "80",
        f"{port}:80",
        f"{port}:53/udp",
        f"127.0.0.1:{port + 1}:80",
        f"[::]:{port + 2}:65535",
        f"{port + 3}-{port + 4}:90-91",
        f"{port + 5}-{port + 6}:92",
        f"{port + 7}:93/sctp",
        "0:94",
    )
    network: Json = {**NETWORK, "ports?": ports}
    if rng.random() < 0.15:
        network = {"network_mode": OneOf("host", "none"), "ipc?": "host"}
    dependencies = {
        f"{name}?": {"condition": CONDITION, "required?": False}
        for name, other in earlier.items()
        if "schedule" not in other.get("x-mesita", {})
    }
    template = {**PROGRAM, **MOUNTS, **network, "depends_on": dependencies}
    return {**fill(rng, template), **fill(rng, MODES)}


def write_project(folder: Path, rng: Random) -> None:
    services: Json = {}
    for name in rng.sample([name for row in rng.sample(NAMES, 2) for name in row], 5):
        services[name] = service(rng, services)
    for name in FILES:
        path = folder / "files" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(rng.choice([b"\xff\0", b"a\r\n\0", fill(rng, TEXT).encode()]))
    (folder / "secret").write_text("odd")
    config = OneOf({"content": "on\n"}, {"file": "files/a b"})
    template = {
        "name": OneOf("shop", "1_a-", "0", LONG + "p"),
        "volumes": {name: {"name?": f"Own_{name}"} for name in RESOURCES},
        "configs": dict.fromkeys(RESOURCES, config),
        "secrets": {name: {"file": "secret"} for name in RESOURCES},
    }
    project = fill(rng, template) | {"services": services}
    (folder / "compose.yaml").write_text(json.dumps(project, indent=2) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, help="where to write the projects")
    parser.add_argument("--count", type=int, default=40, help="number of projects")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first project")
    arguments = parser.parse_args()
    for seed in range(arguments.seed, arguments.seed + arguments.count):
        write_project(arguments.folder / f"odd-{seed}", Random(seed))


if __name__ == "__main__":
    main()
