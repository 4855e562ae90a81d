"""The assertions of the checks."""

import shutil
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from .results import CannotRun, CheckFailed

T = TypeVar("T")

# Several elections fit into this time, also on a busy machine. Only a failing cell uses it up.
WAIT_TIMEOUT_SECONDS = 180.0
POLL_INTERVAL_SECONDS = 0.5


def expect_equal(subject: str, found: object, expected: object) -> None:
    if found != expected:
        raise CheckFailed(f"{subject}: expected {expected!r}, found {found!r}")


def expect_in(subject: str, text: str, part: str) -> None:
    if part not in text:
        raise CheckFailed(f"{subject}: expected {part!r} in {text!r}")


def is_about_missing_registry(line: str) -> bool:
    """The lab has no route to a registry, and the containerd store cannot tell a built image from a pulled one."""
    return line.startswith("warning: the release uses the local image ") and "network is unreachable" in line


def expect_warnings(output: str, beginnings: Sequence[str], *, has_containerd_store: bool = False) -> None:
    """The output has a warning with each of these beginnings, and no other."""
    expected = tuple(f"warning: {beginning}" for beginning in beginnings)
    for warning in expected:
        expect_in("the warnings", output, warning)
    for line in output.splitlines():
        if has_containerd_store and is_about_missing_registry(line):
            continue
        if line.startswith("warning:") and not line.startswith(expected):
            raise CheckFailed(f"mesita has printed a {line}")


def eventually(attempt: Callable[[], T], timeout_seconds: float = WAIT_TIMEOUT_SECONDS) -> T:
    """Repeats the attempt until it raises no CheckFailed, and returns its value."""
    deadline = time.monotonic() + timeout_seconds
    while True:
        try:
            return attempt()
        except CheckFailed as failure:
            if time.monotonic() >= deadline:
                raise CheckFailed(f"still after {timeout_seconds:.0f} s: {failure}") from failure
        time.sleep(POLL_INTERVAL_SECONDS)


def require_programs(*names: str) -> None:
    missing = [name for name in names if shutil.which(name) is None]
    if missing:
        raise CannotRun(f"needs {', '.join(missing)} on the PATH")
