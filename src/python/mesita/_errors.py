"""The exceptions of this package."""


class Error(Exception):
    """The base of all exceptions of this package. The message says why, and what to do."""


class DefinitionError(Error):
    """The compose files or the arguments have a mistake, or name a service or a port that the project does not have."""


class ImageError(Error):
    """An image cannot be built or pulled."""


class NotRunningError(Error):
    """The operation needs a running container, and the service has none."""


class ServiceError(Error):
    """A service cannot start, is unhealthy or has failed. The message ends with the report of the project."""


class WaitTimeoutError(Error, TimeoutError):
    """A wait took too long. The message ends with the report of the project."""


class CommandError(Error):
    """`Output.check` found an exit code other than 0."""


# By the names that the `mesita` program uses.
KINDS: dict[str, type[Error]] = {
    "definition": DefinitionError,
    "image": ImageError,
    "notRunning": NotRunningError,
    "service": ServiceError,
    "timeout": WaitTimeoutError,
}
