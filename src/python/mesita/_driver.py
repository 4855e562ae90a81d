"""The process that runs the cluster: `mesita with --driver`. Requests and replies are JSON lines."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sysconfig
import threading
import weakref
from concurrent.futures import Future
from typing import Any

from ._errors import KINDS, DefinitionError, Error

# pytest then shows the line of the test, and not the code of this package.
__tracebackhide__ = True

# The same number as in the program. A change of a request or a reply increases it.
PROTOCOL = 3
_ENDED = "the cluster has stopped; if you did not close it, see its standard error for details"
_FORKED = "a forked process cannot use its parent's cluster; pass addresses to it instead of mesita's objects"


def find_program() -> str:
    """Return `MESITA_BIN` if it is set, otherwise the binary installed by the wheel, otherwise the one on `PATH`."""
    search_path = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    program = os.environ.get("MESITA_BIN") or shutil.which("mesita", path=search_path)
    if program is None:
        raise Error("the `mesita` binary is not on PATH; install the mesita wheel, or set MESITA_BIN")
    return program


def _encode(message: object) -> bytes:
    """Reject invalid Unicode here: the driver could not parse such a line, so its response would have no ID."""
    try:
        return json.dumps(message, allow_nan=False, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise DefinitionError("an argument, path or environment variable is not valid UTF-8") from None


class Driver:
    """A thread-safe client for the driver process, which exits when its input closes, even if Python is killed."""

    def __init__(self, program: str, agents: int, virtual_hosts: bool = False) -> None:
        self._lock = threading.Lock()
        self._numbers = itertools.count(1)
        self._waiting: dict[int, Future[Any]] = {}
        self._has_ended = False
        self._owner = os.getpid()
        arguments = [program, "with", f"--driver={PROTOCOL}", f"--agents={agents}"]
        environment = dict(os.environ)
        if virtual_hosts:
            arguments.append("--virtual-hosts")
            # Programs would inherit this value even after the test has removed it. `Hosts.spawn` sends the current one.
            environment.pop("RUST_LOG", None)
        try:
            # In a session of its own, it does not get the Ctrl-C of the terminal, and so can serve the teardown.
            self._process = subprocess.Popen(
                arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, start_new_session=True
            )
        except OSError as error:
            raise Error(f"cannot run {program}: {error}") from error
        assert self._process.stdin is not None and self._process.stdout is not None
        self._requests, self._replies = self._process.stdin, self._process.stdout
        _DRIVERS.add(self)
        ready = json.loads(self._replies.readline() or '{"error": "see its standard error for details"}')
        if "error" in ready:
            self._replies.close()
            raise Error(f"{program} exited with code {self.close()}; {ready['error']}")
        self.url: str = ready["masters"][0]
        threading.Thread(target=self._read_replies, name="mesita", daemon=True).start()

    def call(self, method: str, **arguments: object) -> Any:
        """Send a request and wait for its result. The driver process enforces a timeout for each request."""
        if os.getpid() != self._owner:
            raise Error(_FORKED)
        reply: Future[Any] = Future()
        with self._lock:
            if self._has_ended:
                raise Error(_ENDED)
            number = next(self._numbers)
            line = _encode({"id": number, "request": {"method": method, **arguments}})
            self._waiting[number] = reply
        # If the process has ended, the reader fails the request.
        with contextlib.suppress(BrokenPipeError):
            self._requests.write(line + b"\n")
            self._requests.flush()
        answer = reply.result()
        if answer is None:
            raise Error(_ENDED)
        if "error" in answer:
            raise KINDS.get(answer["error"]["kind"], Error)(answer["error"]["message"])
        return answer["result"]

    def close(self) -> int:
        """Stop the process, which first removes its projects, and return its exit code."""
        with self._lock:
            self._has_ended = True
        with contextlib.suppress(BrokenPipeError):
            self._requests.close()
        return self._process.wait()

    def detach(self) -> None:
        """Give up the driver's input in a forked process, which would otherwise keep the driver from exiting."""
        if not self._requests.closed:
            with open(os.devnull, "wb") as nowhere:
                os.dup2(nowhere.fileno(), self._requests.fileno(), inheritable=False)

    def _read_replies(self) -> None:
        try:
            with self._replies:
                for line in self._replies:
                    answer = json.loads(line)
                    with self._lock:
                        self._waiting.pop(answer["id"]).set_result(answer)
        finally:
            with self._lock:
                self._has_ended = True
                for reply in self._waiting.values():
                    reply.set_result(None)


def _detach_all() -> None:
    for driver in _DRIVERS:
        driver.detach()


_DRIVERS: weakref.WeakSet[Driver] = weakref.WeakSet()
os.register_at_fork(after_in_child=_detach_all)
