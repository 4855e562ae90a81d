"""Runs a compose project for one test, and breaks it on purpose.

    with mesita.Cluster() as cluster, cluster.up("compose.yaml") as shop:
        url = shop.service("web").url(8000)
        with shop.link("web", "db").cut():
            ...

pytest finds the fixtures `mesita_cluster` and `mesita_project` by itself. This package decides nothing: it sends each call
to the `mesita` program, which runs the same code as the Rust API.
"""

from ._cluster import Cluster
from ._errors import (
    CommandError,
    DefinitionError,
    Error,
    ImageError,
    NotRunningError,
    ServiceError,
    WaitTimeoutError,
)
from ._faults import Link, Outage
from ._project import Checkpoint, Project
from ._service import LogMark, Output, Service

__all__ = [
    "Checkpoint",
    "Cluster",
    "CommandError",
    "DefinitionError",
    "Error",
    "ImageError",
    "Link",
    "LogMark",
    "NotRunningError",
    "Outage",
    "Output",
    "Project",
    "Service",
    "ServiceError",
    "WaitTimeoutError",
]
