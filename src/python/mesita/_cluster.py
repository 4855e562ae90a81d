"""A cluster for tests."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ._driver import Driver, find_program
from ._errors import DefinitionError, Error, ServiceError, WaitTimeoutError
from ._faults import Outage
from ._host import call_hosts
from ._hosts import Hosts
from ._project import Project

if TYPE_CHECKING:
    from typing_extensions import Self

__tracebackhide__ = True

# The hosts of the clusters that have not been closed. The pytest plugin shows their reports when a test fails.
OPEN_HOSTS: list[Hosts] = []


def _names(value: str | Iterable[str]) -> list[str]:
    return [value] if isinstance(value, str) else list(value)


class Cluster:
    """A local cluster that runs projects on Docker. It stops when you call `close` or when this process exits.

    With `virtual_hosts=True`, it runs plain programs instead, and does not need Docker; see `hosts`. This requires Linux
    with unprivileged user namespaces, and supports up to 32 agents.
    """

    url: str
    """The address of the cluster's APIs and web UI. Set `MESITA_ADDR` to this to use it with `mesita` commands."""

    def __init__(self, agents: int = 1, *, virtual_hosts: bool = False) -> None:
        self._driver = Driver(find_program(), agents, virtual_hosts)
        self._projects: list[Project] = []
        self._warnings: list[str] = []
        self.url = self._driver.url
        self._hosts: Hosts | None = None
        if virtual_hosts:
            self._hosts = Hosts(self._driver)
            OPEN_HOSTS.append(self._hosts)

    @property
    def hosts(self) -> Hosts:
        """The agents' virtual hosts, on which a test runs programs and injects faults."""
        if self._hosts is None:
            raise DefinitionError("the cluster has no virtual hosts; start it with `virtual_hosts=True`")
        return self._hosts

    def up(
        self,
        file: str | os.PathLike[str],
        *more_files: str | os.PathLike[str],
        profiles: str | Iterable[str] = (),
        services: str | Iterable[str] = (),
        variables: Mapping[str, str] | None = None,
        env_file: str | os.PathLike[str] | None = None,
        override: str | Mapping[str, object] | None = None,
        publish: Iterable[tuple[str, int]] = (),
        timeout: float | None = None,
    ) -> Project:
        """Start a Compose project in isolation from other tests, and wait until it is healthy.

        Args:
            file: A Compose file, or a directory that contains one. Additional files are merged into it.
            profiles: Also start the services in these profiles.
            services: Start only these services and their dependencies.
            variables: Values for `${NAME}` interpolation in the files.
            env_file: A file to read variables from, instead of `.env`.
            override: YAML, or an equivalent dictionary, to merge into the files.
            publish: `(service, port)` pairs to publish, for ports that are not listed in `ports` or `expose`.
            timeout: The timeout in seconds for startup (excluding builds) and each later operation. Defaults to 120.
        """
        started = self._driver.call(
            "up",
            file=os.path.abspath(file),
            more_files=[os.path.abspath(path) for path in more_files],
            profiles=_names(profiles),
            services=_names(services),
            variables=dict(variables or {}),
            env_file=None if env_file is None else os.path.abspath(env_file),
            override_yaml=override if override is None or isinstance(override, str) else json.dumps(dict(override)),
            publish=list(publish),
            timeout=timeout,
        )
        project = Project(self._driver, started["name"], started["services"], started["warnings"])
        self._projects = [*self.projects, project]
        self._warnings += [text for text in project.warnings if text not in self._warnings]
        return project

    def container(
        self,
        service: str,
        image: str,
        *,
        ports: Iterable[int] = (),
        env: Mapping[str, str] | None = None,
        command: Iterable[str] | None = None,
        timeout: float | None = None,
    ) -> Project:
        """Start a single-service project without a Compose file. It runs `image` and publishes these TCP ports."""
        definition: dict[str, object] = {
            "image": image,
            "ports": [str(port) for port in ports],
            "environment": dict(env or {}),
        }
        if command is not None:
            definition["command"] = _names(command)
        text = json.dumps({"name": "container", "services": {service: definition}}, ensure_ascii=False)
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "compose.yaml")
            # In a compose file, a single `$` would begin a variable.
            file.write_text(text.replace("$", "$$"), encoding="utf-8")
            return self.up(file, timeout=timeout)

    @property
    def warnings(self) -> list[str]:
        """The warnings from all projects that this cluster has started, without duplicates."""
        return list(self._warnings)

    @property
    def projects(self) -> list[Project]:
        """The projects that have not been removed."""
        return [project for project in self._projects if not project.is_removed]

    def lose_agent(self, number: int) -> Outage:
        """Kill an agent and all its containers, as if its host had lost power. Agents are numbered from 0."""
        return Outage(self._driver, **self._driver.call("loseAgent", number=number))

    def close(self) -> None:
        """Remove all projects and stop the cluster. Programs on virtual hosts get three seconds after SIGTERM.

        Raises `ServiceError` if one of those programs has crashed without the test noticing.
        """
        try:
            if self._hosts in OPEN_HOSTS:
                call_hosts(self._driver, "reportCrashes")
        finally:
            self._stop()

    def _stop(self) -> None:
        if self._hosts in OPEN_HOSTS:
            OPEN_HOSTS.remove(self._hosts)
        code = self._driver.close()
        if code != 0:
            raise Error(f"the cluster exited with code {code}; see its standard error for details")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object = None, error: object = None, traceback: object = None) -> None:
        try:
            # The hosts are gone when the test runner sees the error. The two excluded errors contain the report.
            if self._hosts in OPEN_HOSTS and error is not None and not isinstance(error, ServiceError | WaitTimeoutError):
                with contextlib.suppress(Error):
                    print(f"mesita: virtual hosts\n{self.hosts.report()}", file=sys.stderr)
        finally:
            if error is None:
                self.close()
            else:
                self._stop()
