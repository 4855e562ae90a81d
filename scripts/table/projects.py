"""A compose project in each setting: how it starts, where it answers, and how it loses a replica."""

import json
import shlex
import shutil
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from .commands import Output, Process
from .expect import eventually, expect_equal, expect_warnings
from .lab import CLIENT, Lab, wait_for_line
from .nodes import Nodes
from .results import CheckFailed

CURL = "curl --silent --show-error --fail-with-body --max-time 30"


class Project(ABC):
    """A folder on the client. All commands run there, as the user would type them."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.name = name
        self.folder = lab.work / CLIENT / name
        self.folder.mkdir()
        self._processes: list[Process] = []

    def write(self, name: str, text: str) -> None:
        file = self.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def write_compose(self, text: str, additions: Mapping[str, object]) -> None:
        """Saves the text as it is, and in an override file what the text leaves to its reader."""
        self.write("compose.yaml", text)
        self.write("compose.override.yaml", json.dumps(additions))

    def variables(self) -> dict[str, str]:
        """Returns the variables that lead commands to the cluster."""
        return {}

    def spawn(self, line: str) -> Process:
        """Starts a line of Bash. It ends with the project at the latest."""
        process = self.lab.start(CLIENT, line, self.folder, self.variables())
        self._processes.append(process)
        return process

    def attempt(self, line: str) -> Output:
        return self.spawn(line).finish()

    def run(self, line: str) -> str:
        """Runs a line that must succeed, and returns its standard output."""
        return self.attempt(line).checked().stdout.strip()

    def inside(self, service: str, line: str) -> str:
        return self.run(shlex.join(["mesita", "exec", service, "sh", "-c", line]))

    def query(self, command: str) -> Any:
        return json.loads(self.run(f"mesita {command} --json"))

    def instances(self, service: str) -> list[dict[str, Any]]:
        instances: list[dict[str, Any]] = self.query(f"ps {service}")["instances"]
        return instances

    def verdicts(self) -> list[str | None]:
        """Returns the outcome of each release from the first to the last, or None while it is open."""
        releases = sorted(self.query("releases")["releases"], key=lambda release: release["number"])
        return [(release.get("verdict") or {}).get("outcome") for release in releases]

    def get(self, service: str, port: int) -> str:
        return self.run(f"{CURL} http://{self.address(service, port)}/")

    def address(self, service: str, port: int) -> str:
        """Returns where the client reaches a port of a service that is published under the same number."""
        return f"localhost:{port}"

    def ingress_addresses(self) -> list[str]:
        return ["127.0.0.1"]

    def start(self, warnings: Sequence[str] = ()) -> None:
        """Returns when the services are healthy. mesita must print these warnings, and no other."""
        expect_warnings(self._start(), warnings, has_containerd_store=self.lab.has_containerd_store)

    @abstractmethod
    def _start(self) -> str:
        """Starts the project, and returns what mesita has printed."""

    def without(self, replica: str) -> AbstractContextManager[None]:
        """Takes a replica away without warning, with its machine if there are others, and brings it back."""
        raise NotImplementedError(f"{type(self).__name__} cannot lose a replica")

    def describe(self) -> None:
        """Writes the state of the services to the log, which also gets the errors of these commands."""
        self.attempt("timeout 30 mesita ps --all")
        self.attempt("timeout 30 mesita volume ls")
        self.attempt("timeout 30 mesita logs --all --tail 60 --timestamps")

    def remove(self) -> None:
        self._stop()
        self.end_processes()
        shutil.rmtree(self.folder)

    def _stop(self) -> None:
        if (self.folder / "compose.yaml").exists():
            self.run("mesita down --volumes --yes --timeout 1s")

    def end_processes(self) -> None:
        for process in self._processes:
            process.interrupt()

    def _kill_container(self, host: str, replica: str) -> None:
        label = f"label=com.docker.compose.service={replica}"
        self.lab.run(host, f"docker kill $(docker ps --quiet --filter {label})")


class IsolatedProject(Project):
    """The copy that a test gets. `mesita with --isolate` starts it in the same way as the plugin for pytest."""

    _holder: Process | None = None
    _exported: Mapping[str, str] = {}

    def _start(self) -> str:
        files = "compose.yaml"
        if (self.folder / "compose.override.yaml").exists():
            files += " compose.override.yaml"
        self._holder = self.spawn(
            f"mesita with --isolate {files} -- sh -c 'env; echo started; cat'"
        )
        wait_for_line(self._holder, "started")
        pairs = [line.partition("=") for line in self._holder.text().splitlines()]
        prefixes = ("MESITA_ADDR", "MESITA_READY", "MESITA_SERVICE_", "COMPOSE_PROJECT_NAME")
        self._exported = {name: value for name, _, value in pairs if name.startswith(prefixes)}
        self.name = self._exported["COMPOSE_PROJECT_NAME"]
        return self._holder.text()

    def variables(self) -> dict[str, str]:
        return dict(self._exported)

    def address(self, service: str, port: int) -> str:
        return self._exported[f"MESITA_SERVICE_{service.upper()}_{port}"]

    def _stop(self) -> None:
        if self._holder is not None:
            self._holder.finish().checked()


class BackgroundProject(Project):
    def _start(self) -> str:
        return self.attempt("mesita up -d").checked().text

    @contextmanager
    def without(self, replica: str) -> Iterator[None]:
        # On a laptop, a container that another tool has ended stays down.
        self._kill_container(CLIENT, replica)
        yield
        self.run("mesita up -d")


class DevProject(Project):
    flags = ""
    """Further flags of `mesita dev`."""

    def _start(self) -> str:
        process = self.spawn(f"mesita dev --agents 3 {self.flags}")
        wait_for_line(process, "Ctrl-C stops everything.*")
        if (self.folder / "compose.yaml").exists():
            eventually(self._expect_released)
        return process.text()

    def _expect_released(self) -> None:
        expect_equal("the verdicts of the releases", self.verdicts(), ["succeeded"])

    @contextmanager
    def without(self, replica: str) -> Iterator[None]:
        self.run(f"mesita fault kill-agent {self._agent_of(replica)}")
        yield
        self.run("mesita fault heal")

    def _agent_of(self, replica: str) -> int:
        for number, agent in enumerate(self.query("fault ls")["agents"]):
            if replica in agent["services"]:
                return number
        raise CheckFailed(f"`mesita fault ls` shows no agent with {replica}")


class NodeProject(Project):
    def __init__(self, lab: Lab, name: str, nodes: Nodes) -> None:
        super().__init__(lab, name)
        self._nodes = nodes

    def variables(self) -> dict[str, str]:
        return self._nodes.client_variables()

    def address(self, service: str, port: int) -> str:
        return f"{self.ingress_addresses()[0]}:{port}"

    def ingress_addresses(self) -> list[str]:
        return [self.lab.addresses[host] for host in self._nodes.running]

    def _start(self) -> str:
        return self.attempt("mesita deploy").checked().text

    def _stop(self) -> None:
        # Only a laptop kills the services when a short timeout has passed.
        if (self.folder / "compose.yaml").exists():
            self.run("mesita down --volumes --yes")

    @contextmanager
    def without(self, replica: str) -> Iterator[None]:
        host = self.instances(replica)[0]["node"]
        if self._nodes.running == [host]:
            # A node takes this as a crash, and starts the replica again.
            self._kill_container(host, replica)
            yield
            return
        self._nodes.power_off(host)
        yield
        self._nodes.power_on(host)
