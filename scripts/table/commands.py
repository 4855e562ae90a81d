"""Runs commands with a time limit, and writes them with their output to the log of the cell."""

import contextlib
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from .results import CheckFailed

# mesita's own commands give up after 5 minutes, and then say why.
COMMAND_TIMEOUT_SECONDS = 600.0
# A command gets this time to clean up after SIGINT. Then it is killed.
INTERRUPT_TIMEOUT_SECONDS = 120.0
# A failure quotes this many lines. The log has all of them.
QUOTED_LINES = 3


@dataclass(frozen=True)
class Output:
    title: str
    code: int
    stdout: str
    stderr: str

    @property
    def text(self) -> str:
        return self.stdout + self.stderr

    def checked(self) -> "Output":
        if self.code != 0:
            lines = (self.stderr.strip() or self.stdout.strip()).splitlines()
            quoted = " / ".join(lines[-QUOTED_LINES:])
            raise CheckFailed(f"`{self.title}` has exited with {self.code}: {quoted}")
        return self


class Process:
    """A command in a session of its own. Its input stays open until `finish`.

    Its output goes to files, because a daemon that it starts would keep a pipe open.
    """

    def __init__(
        self, title: str, words: Sequence[str], variables: Mapping[str, str], log: Path
    ) -> None:
        self._title = title
        self._log = log
        self._started = time.strftime("%H:%M:%S")
        with contextlib.ExitStack() as files:
            self._stdout = files.enter_context(tempfile.TemporaryFile())
            self._stderr = files.enter_context(tempfile.TemporaryFile())
            # A script that runs the table in the background has SIGINT ignored, and children inherit that.
            self._child = subprocess.Popen(
                ["env", "--default-signal=INT", *words],
                env=variables,
                stdin=subprocess.PIPE,
                stdout=self._stdout,
                stderr=self._stderr,
                start_new_session=True,
            )
            self._files = files.pop_all()
        self._output: Output | None = None

    def is_running(self) -> bool:
        return self._child.poll() is None

    def text(self) -> str:
        """Returns what the command has printed so far."""
        if self._output is not None:
            return self._output.text
        return read_all(self._stdout) + read_all(self._stderr)

    def finish(self, timeout_seconds: float = COMMAND_TIMEOUT_SECONDS) -> Output:
        """Closes the input, and waits for the end of the command."""
        assert self._child.stdin is not None
        self._child.stdin.close()
        try:
            self._child.wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            raise CheckFailed(
                f"`{self._title}` has not ended within {timeout_seconds:g} s"
            ) from None
        finally:
            output = self.interrupt()
        return output

    def interrupt(self) -> Output:
        """Does what Ctrl-C would, unless the command has ended."""
        if self._output is not None:
            return self._output
        if self.is_running():
            os.killpg(self._child.pid, signal.SIGINT)
            try:
                self._child.wait(INTERRUPT_TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                os.killpg(self._child.pid, signal.SIGKILL)
        code = self._child.wait()
        self._output = Output(self._title, code, read_all(self._stdout), read_all(self._stderr))
        self._files.close()
        with self._log.open("a") as log:
            log.write(f"{self._started} $ {self._title}\n{self._output.text}")
            log.write(f"{time.strftime('%H:%M:%S')} exit {code}\n")
        return self._output


def read_all(file: IO[bytes]) -> str:
    # The command shares the file's offset, so the read must not move it.
    size = os.fstat(file.fileno()).st_size
    return os.pread(file.fileno(), size, 0).decode(errors="replace")
