"""The hosts of one column. `lab.sh` keeps them, and the functions of `scripts/lib/hosts.sh` act on them."""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from .columns import Store
from .commands import COMMAND_TIMEOUT_SECONDS, Output, Process
from .expect import eventually, require_programs
from .results import CannotRun, CheckFailed

# The host on which the user types. `start_store` in hosts.sh expects this name.
CLIENT = "client"
KEPT_VARIABLES = ("PATH", "HOME", "TMPDIR", "MESITA_RUN_ID", "MESITA_DOCKERD_PATH")


def require_hosts(store: Store) -> None:
    if store is Store.CONTAINERD and not os.environ.get("MESITA_DOCKERD_PATH"):
        raise CannotRun(
            "needs MESITA_DOCKERD_PATH: a directory with dockerd 25 or newer and its containerd"
        )
    if os.geteuid() != 0:
        raise CannotRun("needs root")
    require_programs("ip", "docker", "dockerd", "curl")


def host_variables(store: Store, logs: Path) -> dict[str, str]:
    """Returns the environment for hosts.sh, without variables that could lead to another cluster or a proxy."""
    variables = {name: os.environ[name] for name in KEPT_VARIABLES if name in os.environ}
    return variables | {"IMAGE_STORE": store.value, "KEEP_LOGS": str(logs), "LANG": "C.UTF-8"}


class Lab:
    def __init__(self, program: Path, store: Store, hosts: Sequence[str], log: Path) -> None:
        require_hosts(store)
        self.has_containerd_store = store is Store.CONTAINERD
        self.log = log
        """The file that gets the commands and their output."""
        self._variables = host_variables(store, log.with_suffix(".hosts"))
        words = [str(Path(__file__).with_name("lab.sh")), str(program), *hosts]
        self._keeper = Process("lab.sh", words, self._variables, log)
        try:
            self.work = Path(wait_for_line(self._keeper, r"ready (.*)")[1])
            self.addresses = dict(
                re.findall(r"^address (\S+) (\S+)$", self._keeper.text(), re.MULTILINE)
            )
            self._variables["PATH"] = f"{self.work / 'bin'}:{self._variables['PATH']}"
            self._variables["TMPDIR"] = str(self.work / "tmp")
            self._require_store(store)
        except CheckFailed as failure:
            self._keeper.interrupt()
            raise CannotRun(f"the hosts do not start: {failure}") from failure
        except BaseException:
            self._keeper.interrupt()
            raise

    def _require_store(self, store: Store) -> None:
        status = self.run(CLIENT, "docker info --format '{{.DriverStatus}}'").stdout
        found = Store.CONTAINERD if "io.containerd.snapshotter" in status else Store.CLASSIC
        if found is not store:
            raise CannotRun(f"the engine has the {found.value} image store")

    def call(self, *words: str, variables: Mapping[str, str] | None = None) -> Output:
        """Calls a function of hosts.sh, which must succeed."""
        return self._spawn(shlex.join(words), words, variables or {}).finish().checked()

    def start(
        self,
        host: str,
        line: str,
        folder: Path | None = None,
        variables: Mapping[str, str] | None = None,
    ) -> Process:
        """Starts a line of Bash on a host."""
        settings = [f"{name}={value}" for name, value in (variables or {}).items()]
        shell = ["bash", "-o", "pipefail", "-ec", line]
        words = ["on", host, "env", "--chdir", str(folder or self.work / host), *settings, *shell]
        return self._spawn(line, words, {})

    def run(self, host: str, line: str) -> Output:
        """Runs a line of Bash on a host. It must succeed."""
        return self.start(host, line).finish().checked()

    def _spawn(self, title: str, words: Sequence[str], variables: Mapping[str, str]) -> Process:
        shell = ["bash", "-euo", "pipefail", "-c", '. "$0"; "$@"', str(self.work / "functions")]
        return Process(title, [*shell, *words], {**self._variables, **variables}, self.log)

    def close(self) -> None:
        self._keeper.finish().checked()


def wait_for_line(process: Process, pattern: str) -> re.Match[str]:
    """Waits until a command prints a matching line. Fails at once if the command ends without it."""

    def find_line() -> re.Match[str] | None:
        is_running = process.is_running()
        found = re.search(f"^{pattern}$", process.text(), re.MULTILINE)
        if found is None and is_running:
            raise CheckFailed(f"no line matches {pattern!r}")
        return found

    found = eventually(find_line, COMMAND_TIMEOUT_SECONDS)
    if found is None:
        output = process.finish().checked()
        raise CheckFailed(f"`{output.title}` has ended before a line matched {pattern!r}")
    return found
