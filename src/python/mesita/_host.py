"""One virtual host, and a program that runs on virtual hosts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ._driver import Driver
from ._service import (
    DEFAULT_WAIT_SECONDS,
    Output,
    Service,
    command_words,
    decode_output,
)

__tracebackhide__ = True


def call_hosts(driver: Driver, method: str, **arguments: object) -> Any:
    """Send a request that only virtual hosts have."""
    return driver.call("hosts", call={"method": method, **arguments})


def find_host(driver: Driver, number: int) -> Host:
    """Return the host of an agent."""
    return Host(driver, **call_hosts(driver, "host", number=number, call={"method": "describe"}))


@dataclass(frozen=True)
class Host:
    """A virtual host. Its faults affect its programs, its agent, and the agent's tasks."""

    _driver: Driver = field(repr=False)
    number: int
    """The zero-based number of the host and its agent."""
    name: str
    """The host name, such as `agent-0`."""
    ip: str
    """The address at which other hosts reach this one. The test must use `address` instead."""

    def address(self, port: int) -> tuple[str, int]:
        """Return the local host and port for a TCP port of this host. They are fixed for the cluster's lifetime.

        Connections are always accepted. They are then reset if nothing listens on the port, and get no response while
        the host is down.
        """
        host, number = self._call("address", port=port)
        return host, number

    def udp_address(self, port: int) -> tuple[str, int]:
        """Return the local host and port for a UDP port of this host."""
        host, number = self._call("udpAddress", port=port)
        return host, number

    def data_dir(self) -> Path:
        """Return a path to the host's disk. It works even while the host is down, but not after `Path.resolve`."""
        return Path(self._call("dataDir"))

    def exec(self, command: str | Sequence[str], *, timeout: float | None = None) -> Output:
        """Run a command in the host's disk directory, for up to two minutes. A single string is run with `sh -c`.

        The command gets the `PATH` that this process had when the cluster started.
        """
        return decode_output(self._call("exec", words=command_words(command), timeout=timeout))

    def crash(self) -> None:
        """Kill all processes without notifying their peers. The disk keeps all writes, even those that were not synced."""
        self._call("crash")

    def restart(self) -> None:
        """Restart a crashed host and its replicas. Use `wait_healthy` to wait until they are ready."""
        self._call("restart")

    def pause(self) -> None:
        """Pause all processes with SIGSTOP. The host still accepts connections and acknowledges data."""
        self._call("pause")

    def resume(self) -> None:
        """Resume a paused host."""
        self._call("resume")

    def fill_disk(self) -> None:
        """Make writes that need more space fail with `ENOSPC`, until you call `free_disk` or `Hosts.heal`."""
        self._call("fillDisk")

    def free_disk(self) -> None:
        """Undo `fill_disk`. Does nothing if the disk is not full."""
        self._call("freeDisk")

    def _call(self, method: str, **arguments: object) -> Any:
        return call_hosts(self._driver, "host", number=self.number, call={"method": method, **arguments})

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, repr=False)
class HostService(Service):
    """A program on virtual hosts, or one of its replicas.

    The methods of `Service` apply to its processes, and file paths are relative to the replica's working directory.
    `scale`, `run`, `copy_in`, `copy_out` and the options of `exec` other than `timeout` raise `DefinitionError`.
    `stop` sends SIGTERM, and SIGKILL after 10 seconds. Addresses stay the same for the lifetime of the cluster.
    """

    _replica_count: int = 1

    def replicas(self) -> list[HostService]:
        """Return each replica of the program, in order."""
        return [self.replica(number) for number in range(1, self._replica_count + 1)]

    def host(self) -> Host:
        """Return the replica's host."""
        return find_host(self._driver, self.agent())

    def data_dir(self) -> Path:
        """Return a path to the replica's working directory. See `Host.data_dir`."""
        return Path(call_hosts(self._driver, "serviceDataDir", name=self.name, replica=self.number))

    def wait_healthy(self, timeout: float = DEFAULT_WAIT_SECONDS) -> None:
        """Wait until the replicas pass their readiness check. Restarts killed replicas, but not stopped ones."""
        call_hosts(self._driver, "serviceWaitHealthy", name=self.name, replica=self.number, timeout=timeout)

    def __str__(self) -> str:
        """Return the name that the hosts resolve, such as `db` or `db-2`."""
        return self.name if self.number is None else f"{self.name}-{self.number}"

    def __repr__(self) -> str:
        return f"HostService({str(self)!r})"
