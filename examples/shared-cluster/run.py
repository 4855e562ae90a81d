#!/usr/bin/env python3
"""Runs a web service, a Spark job and a Toil workflow in one cluster, and checks the quota and the results.

`share_cluster` has the steps. MESITA_BIN names the program (default: mesita).
"""

import argparse
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from cpu_plot import Sample, draw

EXAMPLE = Path(__file__).resolve().parent
REPOSITORY = EXAMPLE.parents[1]
MESITA = os.environ.get("MESITA_BIN", "mesita")
TOTAL_CPUS = 8
WEB_GUARANTEE_CPUS = 3
SPARK_LIMIT_CPUS = 2
BATCH_CPUS = TOTAL_CPUS - WEB_GUARANTEE_CPUS
SAMPLE_INTERVAL_SECONDS = 0.25
# Longer than the 5 s for which a declined offer stays away, so that Toil takes every CPU that it can get.
HOLD_SECONDS = 8
DEPLOY_TIMEOUT_SECONDS = 30
STEP_TIMEOUT_SECONDS = 300
STOP_TIMEOUT_SECONDS = 20


class Cluster:
    """A `mesita dev` on free ports, and the programs that use it. Each wait also samples the CPUs of the roles."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.samples: list[Sample] = []
        # Without the user's variables and home directory, no command can reach another cluster.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
        addresses = {f"MESITA_{api}_ADDR": "127.0.0.1:0" for api in ("MASTER", "AGENT", "MARATHON", "DNS")}
        resources = f"--agent-resources=cpus:{TOTAL_CPUS};mem:8192;disk:4096;ports:[{free_ports(WEB_GUARANTEE_CPUS)}]"
        self.start("dev", [MESITA, "dev", "--json", resources, f"--data-dir={folder}/data"], addresses)
        while "\n" not in self.output("dev"):
            self.check_processes()
            time.sleep(SAMPLE_INTERVAL_SECONDS)
        self.master: str = json.loads(self.output("dev").splitlines()[0])["masters"][0].removeprefix("http://")
        self.started = time.monotonic()

    def start(self, name: str, command: list[str], variables: dict[str, str]) -> None:
        command = [find_program(command[0]), *command[1:]]
        with open(self.folder / f"{name}.out", "w") as out, open(self.folder / f"{name}.log", "w") as log:
            self.processes[name] = subprocess.Popen(
                command,
                env=self.environment | variables,
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                start_new_session=True,
            )
        self.cleanup.callback(stop, self.processes[name])

    def output(self, name: str) -> str:
        return (self.folder / f"{name}.out").read_text()

    def check_processes(self) -> None:
        for name, process in self.processes.items():
            if process.poll():
                lines = (self.folder / f"{name}.log").read_text().splitlines()[-20:]
                sys.exit("\n".join([f"FAILED: {name} exited with status {process.returncode}", *lines]))

    def finish(self, name: str) -> str:
        """Waits until a program succeeds, and returns its output."""
        self.wait_until(f"the end of {name}", lambda: self.processes[name].returncode == 0)
        return self.output(name).strip()

    def mesita(self, *arguments: str) -> None:
        name = f"mesita-{arguments[0]}"
        self.start(name, [MESITA, f"--addr={self.master}", *arguments], {})
        self.finish(name)

    def tasks(self) -> Any:
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"http://{self.master}/tasks", timeout=STEP_TIMEOUT_SECONDS) as response:
            return json.load(response)["tasks"]

    def sample(self) -> None:
        cpus = {"web": 0.0, "spark": 0.0, "toil": 0.0}
        for task in self.tasks():
            if task["state"] == "TASK_RUNNING":
                cpus[task["role"]] += task["resources"]["cpus"]
        self.samples.append(Sample(time.monotonic() - self.started, cpus))

    def wait_until(self, subject: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            self.check_processes()
            self.sample()
            if condition():
                return
            time.sleep(SAMPLE_INTERVAL_SECONDS)
        sys.exit(f"FAILED: timed out waiting for {subject}")

    def wait_for_cpus(self, role: str, cpus: int) -> None:
        self.wait_until(f"{cpus} CPUs for {role}", lambda: self.samples[-1].cpus[role] >= cpus)

    def hold(self) -> None:
        end = time.monotonic() + HOLD_SECONDS
        self.wait_until("the end of a pause", lambda: time.monotonic() >= end)

    def report(self, event: str) -> None:
        seconds, cpus = self.samples[-1]
        print(f"{seconds:4.0f} s", *(f"{role} {used:g}" for role, used in cpus.items()), event, sep="  ", flush=True)


def free_ports(count: int) -> str:
    """Returns unused ports as Mesos ranges."""
    with ExitStack() as sockets:
        ports = [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]
    return ",".join(f"{port}-{port}" for port in sorted(ports))


def find_program(name: str) -> str:
    return os.path.abspath(shutil.which(name) or sys.exit(f"cannot find the program {name}"))


def stop(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is not None:
        return
    os.killpg(process.pid, signal.SIGTERM)
    try:
        process.wait(STOP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def expect(subject: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"FAILED: {subject}: expected {expected}, got {actual}")


def start_spark(cluster: Cluster, spark_home: str) -> None:
    java_home = os.environ.get("JAVA_HOME") or str(Path(find_program("java")).resolve().parents[1])
    variables = {"JAVA_HOME": java_home, "SPARK_HOME": spark_home, "SPARK_LOCAL_IP": "127.0.0.1"}
    command = [
        f"{spark_home}/bin/spark-submit",
        f"--master=mesos://{cluster.master}",
        f"--driver-class-path={REPOSITORY}/target/java/mesita-driver.jar",
        "--conf=spark.mesos.role=spark",
        "--conf=spark.executor.cores=2",
        "--conf=spark.ui.enabled=false",
        # Tasks inherit no variables from the agent.
        f"--conf=spark.pyspark.python={sys.executable}",
        *(f"--conf=spark.executorEnv.{name}={value}" for name, value in variables.items()),
        f"{EXAMPLE}/spark_sums.py",
        f"{cluster.folder}/finish-spark",
    ]
    cluster.start("spark", command, variables)


def start_toil(cluster: Cluster) -> None:
    command = [
        f"{REPOSITORY}/target/clients/bin/python3",
        f"{EXAMPLE}/toil_squares.py",
        f"file:{cluster.folder}/jobs",
        "--batchSystem=mesos",
        f"--mesosEndpoint={cluster.master}",
        "--mesosRole=toil",
        "--defaultMemory=256Mi",
        "--defaultDisk=16Mi",
        "--publishWorkflowMetrics=no",
        f"--coordinationDir={cluster.folder}",
        f"--finish={cluster.folder}/finish-toil",
    ]
    # With this variable, Toil names its executor by the full path.
    cluster.start("toil", command, {"TOIL_CHECK_ENV": "True"})


def share_cluster(cluster: Cluster, spark_home: str, *, with_guarantee: bool) -> str:
    """Runs and checks the three workloads, and returns the plot."""
    if with_guarantee:
        cluster.mesita("quota", "set", "web", f"--cpus={WEB_GUARANTEE_CPUS}", "--mem=192M", "--guarantee")
    cluster.mesita("quota", "set", "spark", f"--cpus={SPARK_LIMIT_CPUS}")
    cluster.mesita("deploy", f"{EXAMPLE}/web.json", f"--timeout={DEPLOY_TIMEOUT_SECONDS}s")
    cluster.report("the service is healthy")

    start_spark(cluster, spark_home)
    cluster.wait_for_cpus("spark", SPARK_LIMIT_CPUS)
    start_toil(cluster)
    cluster.wait_for_cpus("toil", BATCH_CPUS - SPARK_LIMIT_CPUS)
    cluster.hold()
    cluster.report("batch work has all that it can get, and more Toil jobs wait")

    # No batch task can end yet, so only the guarantee can have left room. `scale` waits for the health checks.
    scaled_at = cluster.samples[-1].seconds
    cluster.mesita("scale", "web", str(WEB_GUARANTEE_CPUS), f"--timeout={DEPLOY_TIMEOUT_SECONDS}s")
    expect("CPUs of the service", cluster.samples[-1].cpus["web"], WEB_GUARANTEE_CPUS)
    cluster.report(f"the service has scaled up in {cluster.samples[-1].seconds - scaled_at:.1f} s")
    cluster.hold()

    (cluster.folder / "finish-spark").touch()
    expect("Spark's result", cluster.finish("spark"), "249500 250000")
    cluster.wait_for_cpus("toil", BATCH_CPUS)
    cluster.report("Spark's result is correct, and Toil has taken its CPUs")
    cluster.hold()

    (cluster.folder / "finish-toil").touch()
    expect("Toil's result", cluster.finish("toil"), "140")
    cluster.report("Toil's result is correct")

    expect("peak CPUs of Spark", max(cpus["spark"] for _, cpus in cluster.samples), SPARK_LIMIT_CPUS)
    expect("peak CPUs of batch work", max(cpus["spark"] + cpus["toil"] for _, cpus in cluster.samples), BATCH_CPUS)
    states = [task["state"] for task in cluster.tasks() if task["role"] == "web"]
    expect("tasks of the service", states, ["TASK_RUNNING"] * WEB_GUARANTEE_CPUS)
    return draw(cluster.samples, scaled_at, TOTAL_CPUS, WEB_GUARANTEE_CPUS)


def install(script: str) -> str:
    result = subprocess.run([REPOSITORY / "scripts" / script], stdout=subprocess.PIPE, text=True, check=False)
    expect(f"exit status of scripts/{script}", result.returncode, 0)
    return result.stdout.strip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plot", type=Path, metavar="FILE", help="write the plot of this run, as an SVG")
    parser.add_argument("--no-guarantee", action="store_true", help="leave out the service's quota; the run then fails")
    options = parser.parse_args()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    find_program(MESITA)
    spark_home = install("test-tools/pyspark.sh")
    install("build-jar.sh")
    install("test-tools/clients.sh")

    folder = Path(tempfile.mkdtemp(prefix="shared-cluster-"))
    try:
        with ExitStack() as cleanup:
            plot = share_cluster(Cluster(folder, cleanup), spark_home, with_guarantee=not options.no_guarantee)
    except BaseException:
        print(f"the logs are in {folder}", file=sys.stderr)
        raise
    shutil.rmtree(folder)
    if options.plot:
        options.plot.write_text(plot)


if __name__ == "__main__":
    main()
