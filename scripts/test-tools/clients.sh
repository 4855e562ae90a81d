#!/usr/bin/env bash
# Installs the programs of others that tests/clients runs, in a Python environment of their own: target/clients. Their
# tasks inherit no variables, so they need an interpreter that finds its packages by itself. What was installed for the
# same versions is used again.
set -euo pipefail
cd "$(dirname "$0")/../.."
unset PYTHONPATH
target=target/clients
requirements=tests/clients/requirements.txt
if cmp -s "$requirements" "$target/installed"; then
    exit 0
fi
python3 -m venv --clear "$target"
pip() { "$target/bin/python3" -m pip --quiet --disable-pip-version-check "$@"; }
pip install setuptools==70.3.0 wheel==0.45.1
pip install --no-deps --no-build-isolation --requirement "$requirements"
# pymesos needs http-parser, whose C code does not compile for Python 3.11. It also works without that part.
pip download --no-deps --no-build-isolation --no-binary :all: --dest "$target" http-parser==0.9.0
packages=$("$target/bin/python3" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
tar -xzf "$target/http-parser-0.9.0.tar.gz" -C "$packages" --strip-components=1 http-parser-0.9.0/http_parser
cp "$requirements" "$target/installed"
