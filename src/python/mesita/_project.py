"""The project of a test."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._driver import Driver
from ._faults import Link, Outage
from ._service import DEFAULT_WAIT_SECONDS, Service

if TYPE_CHECKING:
    from typing_extensions import Self

__tracebackhide__ = True


@dataclass(frozen=True)
class Checkpoint:
    """The saved volumes of a project. Its files are removed with that project."""

    _number: int


class Project:
    """A compose project that runs for one test, with a name, ports, networks and volumes of its own."""

    name: str
    """Its name in the cluster and in the engine: that of the files, with a random ending."""
    services: list[Service]
    """All its services, in the order of their names."""
    warnings: list[str]
    """How it differs from its files in ways that its programs may notice, such as a fixed address that it lost."""
    is_removed: bool

    def __init__(self, driver: Driver, name: str, services: list[str], warnings: list[str]) -> None:
        self._driver, self.name, self.warnings, self.is_removed = driver, name, warnings, False
        self.services = [Service(driver, name, service) for service in services]

    def service(self, name: str) -> Service:
        """A service, by its name in the files."""
        self._call("findService", name=name)
        return Service(self._driver, self.name, name)

    def link(self, source: str, destination: str) -> Link:
        """The network between two services. With the same name twice, it is the one among the replicas of a service.

        An end can also be a replica (`db#2`), all other containers (`@all`), the test itself (`@test`) or an outside host
        (`@example.com`). With a port, as in `db:5432`, the other ports keep working.
        """
        self._call("findLink", source=source, destination=destination)
        return Link(self._driver, self.name, source, destination)

    def isolate(self, service: str) -> Outage:
        """Cuts a service, or a replica such as `db#2`, off from all other containers. The test still reaches it."""
        return self.link(service, "@all").cut()

    def fill(self, volume: str) -> Outage:
        """Takes all free space of a volume, which must be a `tmpfs` of at most 1 GiB."""
        return Outage(self._driver, **self._call("fill", volume=volume))

    def heal(self) -> None:
        """Ends the faults of the project's links, and brings back the lost agents of its cluster."""
        self._call("heal")

    def wait_healthy(self, timeout: float = DEFAULT_WAIT_SECONDS) -> None:
        """Waits until each service is healthy or has completed. It starts what `kill` has ended, but not what `stop` has."""
        self._call("waitHealthy", timeout=timeout)

    def status(self) -> dict[str, Any]:
        """The services with their tasks, as the API for projects shows them."""
        return dict(self._call("status"))

    def report(self) -> str:
        """The state of each service with its reasons, the active faults, and the last lines of each container."""
        return str(self._call("report"))

    def checkpoint(self) -> Checkpoint:
        """Heals the faults, stops the services, saves all volumes, and returns when the services are healthy again."""
        return Checkpoint(self._call("checkpoint"))

    def reset(self, checkpoint: Checkpoint) -> None:
        """Heals the faults, gives the volumes their saved content, and returns when new containers are healthy."""
        self._call("reset", checkpoint=checkpoint._number)

    def reset_volumes(self, checkpoint: Checkpoint) -> None:
        """A quicker `reset` that replaces only the containers with volumes. The others must cope with lost connections."""
        self._call("resetVolumes", checkpoint=checkpoint._number)

    def down(self) -> None:
        """Removes the project with its containers, networks and volumes."""
        if not self.is_removed:
            self.is_removed = True
            self._driver.call("down", name=self.name)

    def _call(self, method: str, **arguments: object) -> Any:
        return self._driver.call("project", name=self.name, call={"method": method, **arguments})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.down()

    def __repr__(self) -> str:
        return f"Project({self.name!r})"
