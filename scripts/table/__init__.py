"""The table of what is tried where. `scripts/run_table.py` is its command.

A run goes as follows:

1. `sources.find_sources` reads the examples, the tutorials and the YAML blocks of the guides.
2. `row.find_mismatches` compares them with `rows.ROWS`. Each source needs a row, and each row a source.
3. `runner.run_column` calls the check of each row with a `cell.Cell`.
4. The check opens a `projects.Project`, which starts a compose file in the way of the column's setting.
   The projects of a column share one `lab.Lab`: hosts from `scripts/lib/hosts.sh`, each with its own engine.
5. `report.render` prints the results.

The table only reads images from this machine's engine, and starts nothing there.
"""
