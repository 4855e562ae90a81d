"""Services and images for the parts that a block leaves to its reader."""

import shlex
from collections.abc import Mapping

from ..columns import Setting
from ..projects import Project

NO_INGRESS_IN_TESTS = {Setting.TEST: "The cluster of a test does not tell the port of its ingress."}

ALICE = "alice:wonderland"
ALICE_HTPASSWD = "alice:$apr1$tablelab$Y2dVKRPF4c/YxKh0k6Mww0\n"

POSTGRES_SERVICE: Mapping[str, object] = {
    "image": "postgres:15",
    "environment": {"POSTGRES_HOST_AUTH_METHOD": "trust"},
    "healthcheck": {"test": "pg_isready -h 127.0.0.1", "interval": "1s", "start_period": "2m"},
}


def web_dockerfile(answer: str, port: int = 80) -> str:
    """Returns a Dockerfile for a server with this answer at `/`, `/api/` and `/apiary/`."""
    pages = f"for path in . api apiary; do mkdir -p /www/$path && echo {answer} >/www/$path/index.html; done"
    # As process 1, httpd would ignore SIGTERM.
    return f'FROM busybox\nRUN {pages}\nSTOPSIGNAL SIGKILL\nCMD ["httpd", "-f", "-p", "{port}", "-h", "/www"]\n'


def build_image(project: Project, image: str, dockerfile: str) -> None:
    project.run(f"printf %s {shlex.quote(dockerfile)} | docker build --quiet --tag {image} -")


def status_of(project: Project, request: str) -> str:
    """Returns the HTTP status for these arguments of curl, with one line per URL."""
    curl = "curl --silent --show-error --max-time 30 --output /dev/null"
    return project.run(f"{curl} --write-out '%{{http_code}}\\n' {request}")


def psql(project: Project, statement: str, service: str = "db") -> str:
    return project.inside(service, shlex.join(["psql", "-U", "postgres", "-qAtc", statement]))
