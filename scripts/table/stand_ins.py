"""Makes stand-ins for the images of the examples from the packages of Debian 12, for machines without a registry.

A stand-in is an archive of unpacked packages. No engine gets it under the real name, except those of a lab.
"""

import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[1]
# Debian's packages assume these without depending on them.
SHELL_PACKAGES = ("base-files", "coreutils", "dash", "grep", "sed", "libc-bin")
# No example uses these, and they are more than half of PostgreSQL's size.
UNUSED_PATHS = (
    "usr/share/doc",
    "usr/share/man",
    "usr/share/locale",
    "usr/share/i18n",
    "usr/share/perl",
    "usr/lib/*/perl",
    "usr/lib/*/libperl*",
    "usr/lib/*/libLLVM*",
    "usr/lib/*/libz3*",
    "usr/lib/postgresql/*/lib/bitcode",
    "usr/lib/postgresql/*/lib/llvmjit*",
)
SEARCH_PATH = "/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class StandIn:
    packages: tuple[str, ...]
    """Without packages, the stand-in is a static BusyBox."""
    set_up: str
    """A shell script that runs in the unpacked files, in place of the packages' own scripts."""
    instructions: tuple[str, ...]
    """Lines of a Dockerfile, for `docker import --change`."""


STAND_INS = {
    "busybox": StandIn((), "", ('CMD ["sh"]',)),
    "redis:7": StandIn(
        ("redis-server",), "mkdir /data", ("WORKDIR /data", "VOLUME /data", 'CMD ["redis-server"]')
    ),
    "python:3.11": StandIn(
        ("python3", "curl"), "python3 -c 'import http.server'", ('CMD ["python3"]',)
    ),
    "patroni:3": StandIn(
        ("curl", "etcd-client", "etcd-server", "patroni", "postgresql-15", "python3-etcd"),
        """
        echo postgres:x:999:999::/var/lib/postgresql:/bin/sh >>/etc/passwd
        echo postgres:x:999: >>/etc/group
        rmdir /var/run && ln -s /run /var/run
        install -d -o postgres -g postgres /data /run/postgresql /var/lib/postgresql
        # This compiles the modules once. The user postgres could not store the result.
        python3 -c 'import click, etcd, http.server, psycopg2, yaml'
        python3 -m compileall -q /usr/lib/python3/dist-packages/patroni
        """,
        (f"ENV PATH={SEARCH_PATH} LANG=C.UTF-8", "USER postgres", 'CMD ["patroni"]'),
    ),
}


def archive_of(image: str, folder: Path) -> Path:
    return folder / f"{image.replace(':', '-')}.tar"


def make_stand_ins(folder: Path) -> None:
    """Makes the archives that the folder lacks. Raises CalledProcessError if a step fails."""
    folder.mkdir(parents=True, exist_ok=True)
    for image, stand_in in STAND_INS.items():
        archive = archive_of(image, folder)
        if archive.exists():
            continue
        with tempfile.TemporaryDirectory(dir=folder) as temporary:
            work = Path(temporary)
            root = work / "root"
            make_skeleton(root)
            if stand_in.packages:
                unpack_packages(stand_in.packages, root, work / "packages")
                run(
                    "chroot",
                    root,
                    "/usr/bin/env",
                    "-i",
                    f"PATH={SEARCH_PATH}",
                    "sh",
                    "-ec",
                    stand_in.set_up,
                )
            else:
                install_busybox(root)
            run("tar", "--create", "--file", work / "image.tar", "--directory", root, ".")
            (work / "image.tar").replace(archive)
        print(f"made a stand-in for {image}", flush=True)


def make_skeleton(root: Path) -> None:
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    (root / "tmp").mkdir()
    (root / "tmp").chmod(0o1777)
    (root / "etc").mkdir()
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")


def install_busybox(root: Path) -> None:
    found = subprocess.run([SCRIPTS / "test-tools/busybox.sh"], stdout=subprocess.PIPE, text=True, check=True)
    shutil.copy(found.stdout.strip(), root / "bin/busybox")
    run("chroot", root, "/bin/busybox", "--install", "-s", "/bin")


def unpack_packages(packages: tuple[str, ...], root: Path, downloads: Path) -> None:
    (downloads / "partial").mkdir(parents=True)
    # With an empty status file, apt also fetches the dependencies that this machine has.
    options = [
        "Dir::State::status=/dev/null",
        f"Dir::Cache::archives={downloads}",
        "APT::Sandbox::User=root",
    ]
    options += ["Dir::Cache::pkgcache=", "Debug::NoLocking=true"]
    apt = ["apt-get", "-qq", *(f"-o{option}" for option in options)]
    run(*apt, "install", "--download-only", "--no-install-recommends", *SHELL_PACKAGES, *packages)
    unpack = 'dpkg-deb --fsys-tarfile "$1" | tar --extract --keep-directory-symlink --directory "$2" "${@:3}"'
    excluded = [f"--exclude=./{path}" for path in UNUSED_PATHS]
    for package in sorted(downloads.glob("*.deb")):
        run("bash", "-o", "pipefail", "-c", unpack, "unpack", package, root, *excluded)


def run(*words: str | Path) -> None:
    subprocess.run(words, check=True)
