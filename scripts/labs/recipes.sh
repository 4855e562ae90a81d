#!/usr/bin/env bash
# Runs the recipes of docs/guides/backups.md on one node, as rows of the table: scripts/table/rows/backups.py says what must hold.
# Arguments go to scripts/run_table.py.
#
# Needs root, and Docker with postgres:15, mariadb:10.11, redis:7 and any image with the program sqlite3, tagged as sqlite:local.
set -euo pipefail
exec "$(dirname "$0")/../run_table.py" --store classic --setting one-node 'guides/backups#databases' "$@"
