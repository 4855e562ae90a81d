"""Shows that a guarantee holds while a batch framework floods the cluster.

    mesita with -- python3 examples/sharing/guarantee.py

The batch framework starts tasks that never end on all that it is offered. Then a service asks for its guarantee.
"""

import http.client
import json
import os
import sys
import time
import urllib.request
from typing import Any

MASTER = os.environ.get("MESITA_ADDR", "http://127.0.0.1:5050")
# Each task asks for this part of an agent's CPUs.
TASKS_PER_AGENT = 8
GUARANTEED_TASKS = 2
TIMEOUT_SECONDS = 60


def send(path: str, body: object = None, stream_id: str = "") -> http.client.HTTPResponse:
    headers = {"Content-Type": "application/json"} | ({"Mesos-Stream-Id": stream_id} if stream_id else {})
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    response: http.client.HTTPResponse = opener.open(
        urllib.request.Request(MASTER + path, data, headers), timeout=TIMEOUT_SECONDS
    )
    return response


def accept(offer: dict[str, Any], cpus: float, stream_id: str) -> int:
    """Fills an offer with tasks, and returns their number."""
    free = sum(one["scalar"]["value"] for one in offer["resources"] if one["name"] == "cpus")
    tasks = [
        {
            "name": "batch",
            "task_id": {"value": f"{offer['id']['value']}-{number}"},
            "agent_id": offer["agent_id"],
            "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": cpus}}],
            "command": {"value": "exec sleep 3600"},
        }
        for number in range(round(free * 1000) // round(cpus * 1000))
    ]
    member = {"offer_ids": [offer["id"]], "operations": [{"type": "LAUNCH", "launch": {"task_infos": tasks}}]}
    send("/api/v1/scheduler", {"framework_id": offer["framework_id"], "type": "ACCEPT", "accept": member}, stream_id)
    return len(tasks)


def flood(cpus: float) -> http.client.HTTPResponse:
    """Subscribes the batch framework, which lives as long as the returned stream, and uses its first offers."""
    info = {"user": "", "name": "batch", "role": "batch"}
    events = send("/api/v1/scheduler", {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}})
    while (event := json.loads(events.read(int(events.readline()))))["type"] != "OFFERS":
        pass
    started = sum(accept(offer, cpus, events.headers["Mesos-Stream-Id"]) for offer in event["offers"]["offers"])
    print(f"batch takes all that it is offered: {started} tasks")
    return events


def main() -> None:
    agents = json.load(send("/slaves"))["slaves"]
    cpus = round(agents[0]["resources"]["cpus"] * 1000) // TASKS_PER_AGENT / 1000
    config = {"role": "shop", "guarantees": {"cpus": {"value": cpus * GUARANTEED_TASKS}}}
    send("/api/v1", {"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [config]}})
    print(f"the agents have room for {len(agents) * TASKS_PER_AGENT} tasks, and shop is guaranteed {GUARANTEED_TASKS}")
    with flood(cpus):
        app = {"id": "/web", "role": "shop", "cmd": "exec sleep 3600", "cpus": cpus, "instances": GUARANTEED_TASKS}
        send("/v2/apps", app | {"mem": 0, "portDefinitions": []})
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (running := json.load(send("/v2/apps/web"))["app"]["tasksRunning"]) < GUARANTEED_TASKS:
            if time.monotonic() > deadline:
                sys.exit(f"shop runs only {running} tasks")
            time.sleep(0.05)
        print(f"shop comes later, and still runs {running} tasks")


if __name__ == "__main__":
    main()
