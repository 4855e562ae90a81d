#!/usr/bin/env python3
"""Tries each example, tutorial and YAML block of the guides in each setting. See `--help`."""

import sys

from table.cli import main

sys.exit(main(sys.argv[1:]))
