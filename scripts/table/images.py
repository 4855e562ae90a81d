"""Brings images to the client's engine: from this machine's engine, or else from `stand_ins`.

The nodes get no image from here, because `deploy` must send it to them.
"""

import shlex
import shutil
import subprocess
from pathlib import Path

from .lab import CLIENT, Lab
from .results import CannotRun
from .stand_ins import STAND_INS, archive_of


def id_in_engine(image: str) -> str | None:
    if shutil.which("docker") is None:
        return None
    command = ["docker", "image", "inspect", "--format", "{{.Id}}", image]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode != 0:
        return None
    return found.stdout.strip().removeprefix("sha256:")


def require_image(image: str, archives: Path) -> None:
    if id_in_engine(image) is not None:
        return
    if image not in STAND_INS:
        raise CannotRun(f"needs the image {image}")
    if not archive_of(image, archives).exists():
        raise CannotRun(f"needs the image {image}, or its stand-in from --make-images")


def load_image(image: str, archives: Path, lab: Lab) -> None:
    image_id = id_in_engine(image)
    if image_id is None:
        changes = [
            word for change in STAND_INS[image].instructions for word in ("--change", change)
        ]
        words = ["docker", "import", *changes, str(archive_of(image, archives)), image]
    else:
        words = ["docker", "load", "--quiet", "--input", str(save_image(image, image_id, archives))]
    lab.run(CLIENT, shlex.join(words))


def save_image(image: str, image_id: str, archives: Path) -> Path:
    """Returns an archive of the image. An engine can take a minute to write one, so the newest one stays."""
    folder = archives / "saved" / image
    archive = folder / f"{image_id}.tar"
    if archive.exists():
        return archive
    folder.mkdir(parents=True, exist_ok=True)
    for outdated in folder.glob("*.tar"):
        outdated.unlink()
    # The command writes to a temporary file, and renames that at its end.
    saved = subprocess.run(
        ["docker", "save", "--output", archive, image], capture_output=True, text=True, check=False
    )
    if saved.returncode != 0:
        raise CannotRun(f"the engine cannot save the image {image}: {saved.stderr.strip()}")
    return archive
