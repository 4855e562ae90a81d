"""What a check works with, and the hosts that the cells of a column share."""

import re
from dataclasses import dataclass
from pathlib import Path

from .columns import Column, Setting
from .images import load_image, require_image
from .lab import CLIENT, Lab, require_hosts
from .nodes import Nodes
from .projects import (
    BackgroundProject,
    DevProject,
    IsolatedProject,
    NodeProject,
    Project,
)
from .sources import Source

SERVERS = {Setting.ONE_NODE: ("one",), Setting.THREE_NODES: ("one", "two", "three")}


@dataclass(frozen=True)
class Paths:
    root: Path
    """The checkout."""
    program: Path
    images: Path
    """The folder for archives of images."""
    logs: Path


class SharedHosts:
    """Starts the lab of a column when a cell first needs it, and again after `close`."""

    def __init__(self, column: Column, paths: Paths) -> None:
        self.column = column
        self.paths = paths
        self._lab: Lab | None = None
        self._nodes: Nodes | None = None
        self._images: set[str] = set()

    def open_project(self, name: str, images: tuple[str, ...], log: Path) -> Project:
        require_hosts(self.column.store)
        for image in images:
            require_image(image, self.paths.images)
        servers = SERVERS.get(self.column.setting, ())
        if self._lab is None:
            self._lab = Lab(self.paths.program, self.column.store, [CLIENT, *servers], log)
        self._lab.log = log
        for image in sorted(set(images) - self._images):
            load_image(image, self.paths.images, self._lab)
            self._images.add(image)
        match self.column.setting:
            case Setting.TEST:
                return IsolatedProject(self._lab, name)
            case Setting.UP:
                return BackgroundProject(self._lab, name)
            case Setting.DEV:
                return DevProject(self._lab, name)
        if self._nodes is None:
            self._nodes = Nodes(self._lab, servers)
        return NodeProject(self._lab, name, self._nodes)

    def close(self) -> None:
        lab = self._lab
        self._lab = None
        self._nodes = None
        self._images.clear()
        if lab is not None:
            lab.close()


class Cell:
    def __init__(self, source: Source, hosts: SharedHosts) -> None:
        self.source = source
        self.hosts = hosts
        self.setting = hosts.column.setting
        self.project: Project | None = None
        self._short_name = re.sub(r"[^a-z0-9]+", "-", source.name.partition("/")[2])
        self.log = hosts.paths.logs / hosts.column.name / f"{self._short_name}.log"

    def open_project(self, *images: str, name: str = "") -> Project:
        """Returns a project with an empty folder on the client, whose engine has these images.

        The runner removes the project after the check.
        """
        assert self.project is None, "a cell has one project"
        self.project = self.hosts.open_project(name or self._short_name, images, self.log)
        return self.project
