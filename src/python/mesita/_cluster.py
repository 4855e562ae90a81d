"""A cluster for tests."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ._driver import Driver, find_program
from ._errors import Error
from ._faults import Outage
from ._project import Project

if TYPE_CHECKING:
    from typing_extensions import Self

__tracebackhide__ = True


def _names(value: str | Iterable[str]) -> list[str]:
    return [value] if isinstance(value, str) else list(value)


class Cluster:
    """A cluster on this machine, which runs projects on its Docker engine. It ends with `close`, or with this process."""

    url: str
    """The address of its APIs and of its web page. `mesita` commands use it as `MESITA_ADDR`."""

    def __init__(self, agents: int = 1) -> None:
        self._driver = Driver(find_program(), agents)
        self._projects: list[Project] = []
        self._warnings: list[str] = []
        self.url = self._driver.url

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
        """Starts a copy of a compose project that shares nothing with other tests, and returns when it is healthy.

        Args:
            file: A compose file, or a folder with one. Further files are merged into it.
            profiles: Also starts the services of these profiles.
            services: Starts only these services, and those that they depend on.
            variables: Values for `${NAME}` in the files.
            env_file: A file with variables, instead of `.env`.
            override: YAML, or the same as a dictionary, which is merged into the files.
            publish: Pairs of a service and a port that the files list neither in `ports` nor in `expose`.
            timeout: Seconds for the start and for each later operation, without builds. The default is 120.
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
        """Starts a project without a file, whose only service runs this image with these TCP ports published."""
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
        """The warnings of all projects that it has started, each once."""
        return list(self._warnings)

    @property
    def projects(self) -> list[Project]:
        """The projects that have not been removed."""
        return [project for project in self._projects if not project.is_removed]

    def lose_agent(self, number: int) -> Outage:
        """Ends an agent with all its containers, as if its machine had lost power. Agents count from 0."""
        return Outage(self._driver, **self._driver.call("loseAgent", number=number))

    def close(self) -> None:
        """Removes all projects, and ends the cluster."""
        code = self._driver.close()
        if code != 0:
            raise Error(f"the cluster has ended with the exit code {code}; its standard error says why")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
