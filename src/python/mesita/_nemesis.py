"""A seeded sequence of random faults on virtual hosts."""

from __future__ import annotations

import contextlib
import os
import secrets
from typing import TYPE_CHECKING, Literal

from ._driver import Driver
from ._errors import DefinitionError, Error
from ._host import call_hosts

if TYPE_CHECKING:
    from typing_extensions import Self

__tracebackhide__ = True

SEED_VARIABLE = "MESITA_NEMESIS_SEED"

FaultKind = Literal[
    "partition", "one_way_partition", "hang", "reset", "delay", "loss", "limit", "crash", "pause", "full_disk"
]
"""A kind of fault that a nemesis injects. Network faults separate a random minority of the hosts from the others."""


def default_seed() -> int:
    """Return the current value of `MESITA_NEMESIS_SEED`, or a random seed."""
    text = os.environ.get(SEED_VARIABLE)
    if not text:
        # Tests often seed the `random` module, which would make every run inject the same faults.
        return secrets.randbits(32)
    if not text.isdecimal():
        raise DefinitionError(f"{SEED_VARIABLE} must be a non-negative integer, not {text!r}")
    return int(text)


class NemesisRun:
    """A nemesis that is injecting faults. Its `with` block calls `finish` at the end.

    If the block raises an exception, the nemesis stops and ends its current fault, but does not wait for recovery.
    The same applies if you close the cluster first. Only `finish` checks that the faults had an effect.
    """

    seed: int
    """The seed that repeats these faults."""
    faults: list[str]
    """A description of each fault, with its planned timing. The list is empty until the nemesis has finished."""

    def __init__(self, driver: Driver, number: int, seed: int) -> None:
        self._driver = driver
        self._number = number
        self._is_running = True
        self.seed = seed
        self.faults = []

    def finish(self) -> None:
        """Stop the nemesis, heal all faults, and wait until all replicas are ready. Does nothing if it has stopped.

        Raises an error if a replica has exited unexpectedly or does not recover, or if no fault has been injected yet.
        """
        if self._is_running:
            self._is_running = False
            self.faults = call_hosts(self._driver, "finishNemesis", run=self._number)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: object) -> None:
        if error is None:
            self.finish()
            return
        if hasattr(error, "add_note"):
            error.add_note(f"mesita: set {SEED_VARIABLE}={self.seed} to repeat the faults")
        self._is_running = False
        # An error from the cleanup would hide the test's own failure.
        with contextlib.suppress(Error):
            call_hosts(self._driver, "dropNemesis", run=self._number)

    def __repr__(self) -> str:
        return f"NemesisRun(seed={self.seed})"
