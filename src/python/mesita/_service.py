"""A service of a test's project."""

from __future__ import annotations

import base64
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from signal import Signals
from typing import Any

from ._driver import Driver
from ._errors import CommandError

__tracebackhide__ = True

# Long enough for a database to recover on a busy machine.
DEFAULT_WAIT_SECONDS = 60.0


def _encoded(content: str | bytes) -> str:
    return base64.b64encode(content.encode() if isinstance(content, str) else content).decode()


@dataclass(frozen=True)
class Output:
    """How a command has ended, and what it wrote."""

    code: int
    """The exit code, or 128 plus the number of the signal that ended the command."""
    stdout: str
    stderr: str
    stdout_bytes: bytes = field(repr=False)

    def check(self) -> Output:
        """Returns this output, or raises `CommandError` if the exit code is not 0."""
        if self.code != 0:
            raise CommandError(f"the command exited with {self.code}\n{self.stdout}{self.stderr}")
        return self


@dataclass(frozen=True)
class LogMark:
    """A place in the log of a service."""

    _number: int


@dataclass(frozen=True)
class Service:
    """A service, or one of its replicas.

    Unless `replica` chooses one, signals, pauses and logs concern all replicas, and everything else that needs a single
    container uses the primary of a service that has one, or else the first. Times are in seconds.
    """

    _driver: Driver = field(repr=False)
    project: str
    name: str
    number: int | None = None

    def replica(self, number: int) -> Service:
        """One container of the service. Numbers begin at 1, as in the names of containers."""
        return replace(self, number=number)

    def address(self, port: int) -> tuple[str, int]:
        """The host and port on this machine for a TCP port of the container. They stay the same until the project ends."""
        host, number = self._call("address", port=port)
        return host, number

    def url(self, port: int) -> str:
        """`address` as `http://127.0.0.1:PORT`, without a slash at the end."""
        host, number = self.address(port)
        return f"http://{host}:{number}"

    def udp_address(self, port: int) -> tuple[str, int]:
        """The host and port that a UDP port of the container has now. They change when the container starts again."""
        host, number = self._call("udpAddress", port=port)
        return host, number

    def exec(
        self,
        command: str | Sequence[str],
        *,
        stdin: str | bytes = b"",
        user: str | None = None,
        workdir: str | None = None,
        env: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Output:
        """Runs a command in the container. A single string is a line for `sh -c`."""
        return self._execute("exec", command, stdin, env, user=user, workdir=workdir, timeout=timeout)

    def run(
        self,
        command: str | Sequence[str] = (),
        *,
        stdin: str | bytes = b"",
        user: str | None = None,
        workdir: str | None = None,
        env: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Output:
        """Runs a command in a new container with the definition of the service, as `docker compose run --rm` does."""
        return self._execute("run", command, stdin, env, user=user, workdir=workdir, timeout=timeout)

    def read_file(self, path: str) -> bytes:
        """The content of a file in the container."""
        return base64.b64decode(self._call("readFile", path=path))

    def write_file(self, path: str, content: str | bytes) -> None:
        """Creates or replaces a file in the container."""
        self._call("writeFile", path=path, content=_encoded(content))

    def copy_in(self, source: str | os.PathLike[str], destination: str) -> None:
        """Copies a file or a folder of this machine into the container, by the rules of `docker cp`."""
        # `abspath` would drop the `/.` that stands for the content of a folder.
        self._call("copyIn", source=os.path.join(os.getcwd(), source), destination=destination)

    def copy_out(self, source: str, destination: str | os.PathLike[str]) -> None:
        """Copies a file or a folder of the container to this machine, by the rules of `docker cp`."""
        self._call("copyOut", source=source, destination=os.path.join(os.getcwd(), destination))

    def logs(self, after: LogMark | None = None) -> str:
        """What the service has written to stdout and stderr, also before its restarts."""
        return str(self._call("logs", after=after._number if after else None))

    def log_mark(self) -> LogMark:
        """The present end of the log. Take it before a restart to wait for a line of the new run."""
        return LogMark(self._call("logMark"))

    def wait_for_log(self, text: str, timeout: float = DEFAULT_WAIT_SECONDS, after: LogMark | None = None) -> str:
        """Waits until the log has a line that contains `text`, and returns that line."""
        return str(self._call("waitForLog", text=text, timeout=timeout, after=after._number if after else None))

    def scale(self, replicas: int) -> None:
        """Changes the number of containers, and returns when the new ones have started."""
        self._call("scale", replicas=replicas)

    def stop(self) -> None:
        """Stops the service with its stop signal and grace period, until `start`."""
        self._call("stop")

    def start(self) -> None:
        """Starts a service that is stopped or has ended, and does not wait for its health."""
        self._call("start")

    def restart(self) -> None:
        """Stops the service and starts it again, in the same containers."""
        self._call("restart")

    def pause(self) -> None:
        """Freezes the processes. Their connections stay open, and get no answer."""
        self._call("pause")

    def unpause(self) -> None:
        """Lets frozen processes go on."""
        self._call("unpause")

    def kill(self) -> None:
        """Crashes the service with SIGKILL. Without a restart policy, it stays down until `start` or `wait_healthy`."""
        self._call("kill")

    def signal(self, signal: str | Signals) -> None:
        """Sends a signal such as `"HUP"` to the main process, and does not wait for its effect."""
        self._call("signal", signal=signal if isinstance(signal, str) else signal.name)

    def wait_exit(self, timeout: float = DEFAULT_WAIT_SECONDS) -> int:
        """Waits until the container does not run, and returns its exit code."""
        return int(self._call("waitExit", timeout=timeout))

    def agent(self) -> int:
        """The number of the agent that runs the container, from 0."""
        return int(self._call("agent"))

    def _execute(
        self,
        method: str,
        command: str | Sequence[str],
        stdin: str | bytes,
        env: Mapping[str, str] | None,
        **more: object,
    ) -> Output:
        words = ["sh", "-c", command] if isinstance(command, str) else list(command)
        ended = self._call(method, words=words, stdin=_encoded(stdin), env=dict(env or {}), **more)
        stdout = base64.b64decode(ended["stdout"])
        return Output(ended["code"], stdout.decode(errors="replace"), ended["stderr"], stdout)

    def _call(self, method: str, **arguments: object) -> Any:
        call = {"method": method, **arguments}
        return self._driver.call("service", project=self.project, name=self.name, replica=self.number, call=call)
