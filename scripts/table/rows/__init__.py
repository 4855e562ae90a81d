"""The rows of the table. The docstring of each check says what it takes as the promise of its text."""

from . import (
    backups,
    deployments,
    examples,
    ingress_rules,
    laptop_tools,
    previews,
    replicas,
    secrets,
    traffic,
    tutorials,
)

# The tutorials for servers come last, because they replace the shared hosts with their own.
ROWS = [
    *examples.ROWS,
    *deployments.ROWS,
    *secrets.ROWS,
    *traffic.ROWS,
    *ingress_rules.ROWS,
    *previews.ROWS,
    *laptop_tools.ROWS,
    *backups.ROWS,
    *replicas.ROWS,
    *tutorials.ROWS,
]
