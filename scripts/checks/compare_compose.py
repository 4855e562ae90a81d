#!/usr/bin/env python3
"""Compares how mesita and docker-compose read compose files: compare_compose.py FOLDER...

For each compose file below the folders, `mesita plan` and `docker-compose config` must list the same services, ports,
volumes and dependencies. docker-compose wants the folders of all builds, so the files are read in a copy that has them.
MESITA names the program. Needs docker-compose and python3-yaml, but no Docker engine.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import yaml

PROGRAM = os.path.abspath(os.environ.get("MESITA", "target/debug/mesita"))
MODE = re.compile(":(rw|ro|z|Z|cached|delegated)(,(rw|ro|z|Z))*$")


def run(folder, *command):
    return subprocess.run(command, cwd=folder, capture_output=True, text=True)


def reference(folder, name):
    """What docker-compose reads, or its error."""
    while True:
        read = run(folder, "docker-compose", "-f", name, "config")
        missing = re.search(r"build path (\S+) either", read.stderr)
        if read.returncode == 0:
            return yaml.safe_load(read.stdout).get("services") or {}
        if not missing or os.path.isdir(missing[1]):
            raise ValueError(f"docker-compose refuses the file: {read.stderr.strip()}")
        os.makedirs(missing[1])


def port(value):
    if isinstance(value, dict):
        numbers = [str(value[key]) for key in ("published", "target") if value.get(key)]
        value = ":".join(numbers) + ("/udp" if value.get("protocol") == "udp" else "")
    return str(value).removesuffix("/tcp")


def volume(value):
    if isinstance(value, dict):
        value = ":".join(str(value[key]) for key in ("source", "target") if value.get(key))
    return MODE.sub("", value)


def differences(folder, name):
    theirs = reference(folder, name)
    planned = run(folder, PROGRAM, "plan", "--json", "-f", name)
    if planned.returncode != 0:
        return [planned.stderr.strip()]
    plan = json.loads(planned.stdout)
    ours = {service["name"]: service for service in plan["services"]}
    found = [f"warning: {warning}" for warning in plan["warnings"]]
    if ours.keys() != theirs.keys():
        found.append(f"different services: {sorted(ours)}, not {sorted(theirs)}")
    for service in sorted(ours.keys() & theirs.keys()):
        for key, shown in (("ports", port), ("volumes", volume), ("depends_on", str)):
            mine = sorted(map(shown, ours[service][key]))
            wanted = sorted(map(shown, theirs[service].get(key) or []))
            if mine != wanted:
                found.append(f"different {key} of {service}: {mine}, not {wanted}")
    return found


def main():
    folders = sys.argv[1:] or sys.exit(__doc__)
    names = [path for folder in folders for path in sorted(pathlib.Path(folder).rglob("*.y*ml"))]
    names = [path for path in names if re.fullmatch(r"(docker-)?compose\.ya?ml", path.name)]
    failed = not names
    for path in names:
        with tempfile.TemporaryDirectory() as copy:
            folder = os.path.join(copy, path.parent.name or "project")
            shutil.copytree(path.parent, folder)
            try:
                found = differences(folder, path.name)
            except ValueError as error:
                found = [str(error)]
        failed |= any(not line.startswith("warning: ") for line in found)
        print(f"{path}: {'the same' if not found else ''}")
        for line in found:
            print(f"  {line}")
    print(f"{len(names)} files")
    sys.exit(failed)


main()
