"""The blocks of the guide about backups."""

import textwrap
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial

from ..cell import Cell
from ..columns import LAPTOP_SETTINGS
from ..expect import eventually, expect_equal, expect_in, require_programs
from ..lab import CLIENT
from ..projects import Project
from ..row import Row
from .services import POSTGRES_SERVICE

# `start_store` in hosts.sh chooses the port and the login.
STORE_PORT = 8333
STORE_LOGIN = "ACCESS_KEY=key SECRET_KEY=secret"


@dataclass(frozen=True)
class Recipe:
    """A database for a declaration of a backup."""

    title: str
    """The word by which the block names the database."""
    service: Mapping[str, object]
    client: str
    """A command that takes one of the following statements."""
    create: str = "'CREATE TABLE orders (id int)'"
    insert: str = "'INSERT INTO orders VALUES (1)'"
    count: str = "'SELECT count(*) FROM orders'"


POSTGRES = Recipe(
    "PostgreSQL",
    {**POSTGRES_SERVICE, "volumes": ["data:/var/lib/postgresql/data"]},
    "psql -U postgres -qAt -c",
)
POSTGRES_WITH_SHOP = Recipe(
    "PostgreSQL",
    {
        **POSTGRES.service,
        "environment": {"POSTGRES_HOST_AUTH_METHOD": "trust", "POSTGRES_DB": "shop"},
    },
    "psql -U postgres -qAt shop -c",
)
MARIADB = Recipe(
    "MariaDB",
    {
        "image": "mariadb:10.11",
        "environment": {"MARIADB_ROOT_PASSWORD": "secret", "MARIADB_DATABASE": "shop"},
        "volumes": ["data:/var/lib/mysql"],
    },
    "mariadb -h 127.0.0.1 -psecret -N shop -e",
)
REDIS = Recipe(
    "Redis",
    {"image": "redis:7", "volumes": ["data:/data"]},
    "redis-cli -e",
    create="PING",
    insert="RPUSH orders 1",
    count="LLEN orders",
)
SQLITE = Recipe(
    "SQLite",
    {"image": "sqlite:local", "init": True, "command": "sleep infinity", "volumes": ["data:/data"]},
    "sqlite3 /data/shop.db",
)


def check_declaration(cell: Cell) -> None:
    """On nodes, the page's commands lead to a verified backup in the bucket. A laptop ignores the declaration."""
    additions: dict[str, object] = {"services": {"db": POSTGRES.service}}
    if cell.setting in LAPTOP_SETTINGS:
        project = cell.open_project("postgres:15")
        project.write_compose(cell.source.yaml, additions)
        project.start()
        expect_equal("the schedules", project.query("volume backups")["schedules"], [])
        return
    require_programs("weed")
    project = cell.open_project("postgres:15", name="shop")
    endpoint = f"http://{project.lab.addresses[CLIENT]}:{STORE_PORT}"
    project.write_compose(cell.source.yaml.replace("https://s3.example", endpoint), additions)
    create_key(cell, project)
    project.run(f"{STORE_LOGIN}; {cell.source.command('printf %s')}")
    project.start()
    project.lab.call("start_store")
    back_up_and_restore(project, POSTGRES, cell.source.command("mesita volume backup shop_data"))
    [backup] = project.query("volume backups shop_data")["backups"]
    place = backup["file"]["store"]["s3"]
    expect_equal("the place of the backup", f"{place['bucket']}/{place['prefix']}", "backups/shop/")
    project.lab.call("stop_store")


def check_recipe(recipe: Recipe, cell: Cell) -> None:
    """The backup stops no container, and a restore returns the rows of that moment."""
    expect_in("the block at this position", cell.source.yaml, f"# {recipe.title}")
    project = cell.open_project(str(recipe.service["image"]))
    declaration = 'volumes:\n  data:\n    x-mesita:\n      backup:\n        to: node:one\n        schedule: "@yearly"\n'
    project.write_compose(
        declaration + textwrap.indent(cell.source.yaml, " " * 8),
        {"services": {"db": recipe.service}},
    )
    create_key(cell, project)
    project.start()
    back_up_and_restore(project, recipe, f"mesita volume backup {project.name}_data")


def create_key(cell: Cell, project: Project) -> None:
    """A cluster gets one key, so only the first row of a column creates it."""
    project.run(f"cd; test -e recovery.key || {cell.source.command('mesita volume backup-key')}")


def back_up_and_restore(project: Project, recipe: Recipe, backup_command: str) -> None:
    volume = f"{project.name}_data"

    def ask(statement: str) -> str:
        return project.inside("db", f"{recipe.client} {statement}")

    def start_of_database() -> str:
        """Returns the start time of the container's first process, in ticks since the boot."""
        return project.inside("db", "cut -d ' ' -f 22 /proc/1/stat")

    eventually(lambda: ask(recipe.create))
    ask(recipe.insert)
    started = start_of_database()
    project.run(backup_command)
    expect_equal("the start of the database after the backup", start_of_database(), started)
    if "verify_command" in (project.folder / "compose.yaml").read_text():
        [backup] = project.query(f"volume backups {volume}")["backups"]
        expect_equal("the backup is verified", bool(backup.get("verified")), True)
    ask(recipe.insert)
    expect_equal("the rows before the restore", ask(recipe.count), "2")
    project.run(f"mesita volume restore {volume} --yes")
    expect_equal("the rows after the restore", eventually(lambda: ask(recipe.count)), "1")


ONLY_ON_NODES = dict.fromkeys(
    LAPTOP_SETTINGS, "A laptop ignores declared backups; the row guides/backups checks that."
)
ROWS = [
    Row("guides/backups", check_declaration),
    Row("guides/backups#databases/1", partial(check_recipe, POSTGRES_WITH_SHOP), ONLY_ON_NODES),
    Row("guides/backups#databases/2", partial(check_recipe, MARIADB), ONLY_ON_NODES),
    Row("guides/backups#databases/3", partial(check_recipe, REDIS), ONLY_ON_NODES),
    Row("guides/backups#databases/4", partial(check_recipe, SQLITE), ONLY_ON_NODES),
]
