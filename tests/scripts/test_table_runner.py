"""Tests the command of the table with small rows in a checkout of their own."""

import os
import signal
import sys

import pytest
from table import cell as cell_module
from table import images
from table.cli import main
from table.columns import Setting
from table.results import CannotRun, CheckFailed
from table.row import Row

ONE_COLUMN = ("--store", "classic", "--setting", "up")


class Checkout:
    def __init__(self, root, capsys):
        self.root = root
        self.capsys = capsys
        self.rows = []
        self.ran = []

    def write(self, name, text=""):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def add_example(self, name, check=None, does_not_apply=None):
        def record(cell):
            self.ran.append(f"{name} {cell.hosts.column.name}")
            if check is not None:
                check(cell)

        self.write(f"examples/{name}/compose.yaml")
        self.rows.append(Row(f"examples/{name}", record, does_not_apply or {}))

    def run(self, *arguments):
        code = main(arguments, self.rows, self.root)
        self.table, self.errors = self.capsys.readouterr()
        return code

    def cells(self, name):
        lines = [line for line in self.table.splitlines() if line.startswith(f"| examples/{name} ")]
        return [text.strip().partition(",")[0] for line in lines for text in line.split("|")[2:-1]]


@pytest.fixture
def checkout(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MESITA_BIN", sys.executable)
    handler = signal.getsignal(signal.SIGTERM)
    yield Checkout(tmp_path, capsys)
    signal.signal(signal.SIGTERM, handler)


@pytest.fixture
def labs(monkeypatch):
    """Replaces the hosts, and lists the labs that have started. The machine's engine has no image."""
    started = []

    class FakeLab:
        def __init__(self, program, store, hosts, log):
            self.work = log.parent / f"lab-{len(started)}"
            (self.work / "client").mkdir(parents=True)
            self.is_closed = False
            self.lines = []
            started.append(self)

        def run(self, host, line):
            self.lines.append(line)

        def close(self):
            self.is_closed = True

    monkeypatch.setattr(cell_module, "Lab", FakeLab)
    monkeypatch.setattr(cell_module, "require_hosts", lambda store: None)
    monkeypatch.setattr(cell_module.Project, "describe", lambda project: None)
    monkeypatch.setattr(images, "id_in_engine", lambda image: None)
    return started


def raising(error):
    def check(cell):
        raise error

    return check


def test_all_ten_cells_of_a_row_run_by_default(checkout):
    checkout.add_example("shop")
    assert checkout.run() == 0
    assert len(set(checkout.ran)) == 10
    assert checkout.cells("shop") == ["holds"] * 10


@pytest.mark.parametrize(
    ("file", "text", "name"),
    [
        ("examples/new/compose.yaml", "", "examples/new"),
        ("docs/getting-started/new.md", "", "getting-started/new"),
        ("docs/guides/new.md", "## Use\n```yaml\na: 1\n```\n", "guides/new#use"),
    ],
)
def test_a_source_without_a_row_fails_even_if_other_rows_are_chosen(checkout, file, text, name):
    checkout.add_example("shop")
    checkout.write(file, text)
    assert checkout.run("examples/shop") == 1
    assert f"{name} has no row" in checkout.errors
    assert checkout.ran == []


def test_a_second_block_in_a_section_needs_its_own_row(checkout):
    checkout.write("docs/guides/jobs.md", "```yaml\na: 1\n```\n" * 2)
    checkout.rows.append(Row("guides/jobs", print))
    assert checkout.run() == 1
    assert "guides/jobs/2 has no row" in checkout.errors


def test_a_row_without_a_block_fails(checkout):
    checkout.rows.append(Row("guides/gone", print))
    assert checkout.run() == 1
    assert "the row guides/gone has no example, tutorial or block" in checkout.errors


def test_two_rows_for_one_source_fail(checkout):
    checkout.add_example("shop")
    checkout.add_example("shop")
    assert checkout.run() == 1
    assert checkout.errors == "examples/shop has several rows\n"


def test_a_row_cannot_excuse_itself_from_all_settings(checkout):
    checkout.add_example("shop", does_not_apply=dict.fromkeys(Setting, "It is slow."))
    assert checkout.run() == 1
    assert "applies to no setting" in checkout.errors


def test_a_check_gets_the_present_text_of_its_block(checkout):
    texts = []
    checkout.rows.append(Row("guides/jobs", lambda cell: texts.append(cell.source.yaml)))
    for number in (1, 2):
        checkout.write("docs/guides/jobs.md", f"```yaml\na: {number}\n```\n")
        assert checkout.run(*ONE_COLUMN) == 0
    assert texts == ["a: 1\n", "a: 2\n"]


@pytest.mark.parametrize("error", [CheckFailed("three\nprimaries"), KeyError("three primaries")])
def test_a_failing_cell_has_its_reason_and_a_log_and_stops_no_other(checkout, error):
    checkout.add_example("broken", raising(error))
    checkout.add_example("shop")
    assert checkout.run(*ONE_COLUMN) == 1
    assert checkout.cells("broken") == ["FAILS (1)"]
    assert checkout.cells("shop") == ["holds"]
    assert "three primaries" in checkout.table
    log = checkout.root / "target/table/logs/classic/up/broken.log"
    assert str(log) in checkout.table
    assert "Traceback" in log.read_text()


def test_a_cell_that_does_not_apply_has_its_reason_and_does_not_run(checkout):
    checkout.add_example("shop", does_not_apply={Setting.DEV: "It needs servers."})
    assert checkout.run("--setting", "up", "--setting", "dev") == 0
    assert checkout.cells("shop") == ["holds", "does not apply (1)"] * 2
    assert checkout.table.count("1. It needs servers.") == 1
    assert checkout.ran == ["shop classic/up", "shop containerd/up"]


def test_a_run_that_has_checked_nothing_is_not_green(checkout):
    checkout.add_example("shop", does_not_apply={Setting.UP: "It needs servers."})
    assert checkout.run(*ONE_COLUMN) == 3


def test_a_failure_outweighs_a_cell_that_could_not_run(checkout):
    checkout.add_example("lacking", raising(CannotRun("needs weed")))
    checkout.add_example("broken", raising(CheckFailed("no answer")))
    assert checkout.run(*ONE_COLUMN) == 1


@pytest.mark.parametrize("image", ["mariadb:10.11", "redis:7"])
def test_a_missing_image_is_never_green_and_starts_no_hosts(checkout, labs, image):
    checkout.add_example("lacking", lambda cell: cell.open_project(image))
    checkout.add_example("shop")
    assert checkout.run(*ONE_COLUMN) == 3
    assert checkout.cells("lacking") == ["could not run (1)"]
    assert f"needs the image {image}" in checkout.table
    assert labs == []


def test_the_containerd_store_cannot_run_without_its_engine(checkout, monkeypatch):
    monkeypatch.delenv("MESITA_DOCKERD_PATH", raising=False)
    checkout.add_example("shop", lambda cell: cell.open_project())
    assert checkout.run("--store", "containerd") == 3
    assert "needs MESITA_DOCKERD_PATH" in checkout.table


def test_rows_share_the_hosts_and_the_images_of_a_column(checkout, labs):
    checkout.write("target/table/images/busybox.tar")
    for name in ("first", "second"):
        checkout.add_example(name, lambda cell: cell.open_project("busybox"))
    assert checkout.run(*ONE_COLUMN, "--setting", "dev") == 0
    assert [len(lab.lines) for lab in labs] == [1, 1]
    assert all(lab.is_closed for lab in labs)


@pytest.mark.parametrize("error", [CheckFailed("no answer"), CannotRun("needs pytest")])
def test_the_row_after_an_unfinished_one_gets_new_hosts(checkout, labs, error):
    def check(cell):
        cell.open_project()
        raise error

    checkout.add_example("broken", check)
    checkout.add_example("shop", lambda cell: cell.open_project())
    assert checkout.run(*ONE_COLUMN) != 0
    assert checkout.cells("shop") == ["holds"]
    assert [lab.is_closed for lab in labs] == [True, True]


def test_a_project_that_cannot_be_removed_fails_its_cell(checkout, labs, monkeypatch):
    monkeypatch.setattr(cell_module.Project, "remove", raising(CheckFailed("down has failed")))
    checkout.add_example("shop", lambda cell: cell.open_project())
    assert checkout.run(*ONE_COLUMN) == 1
    assert "down has failed" in checkout.table


def test_sigterm_closes_the_hosts_and_prints_what_is_known(checkout, labs):
    def check(cell):
        cell.open_project()
        os.kill(os.getpid(), signal.SIGTERM)

    checkout.add_example("shop")
    checkout.add_example("slow", check)
    assert checkout.run(*ONE_COLUMN) == 3
    assert checkout.cells("shop") + checkout.cells("slow") == ["holds", "not run"]
    assert labs[0].is_closed


def test_a_word_chooses_a_row_or_a_group_but_not_a_longer_name(checkout):
    checkout.add_example("shop")
    checkout.add_example("shop2")
    assert checkout.run("examples/shop", *ONE_COLUMN) == 0
    assert checkout.ran == ["shop classic/up"]
    assert checkout.run("examples", *ONE_COLUMN) == 0
    assert len(checkout.ran) == 3


def test_the_list_for_ci_has_each_example_or_fails(checkout):
    checkout.add_example("shop")
    assert checkout.run("--list", "examples") == 0
    assert checkout.table == "examples/shop\n"
    checkout.write("examples/new/compose.yaml")
    assert checkout.run("--list", "examples") == 1
    assert checkout.ran == []


def test_an_unknown_row_is_refused_with_the_known_ones(checkout):
    checkout.add_example("shop")
    assert checkout.run("examples/shp") == 2
    assert "the rows are examples/shop" in checkout.errors


def test_a_missing_program_is_refused(checkout, monkeypatch):
    monkeypatch.delenv("MESITA_BIN")
    checkout.add_example("shop")
    assert checkout.run() == 2
    assert "set MESITA_BIN" in checkout.errors


def test_a_file_merges_runs_and_is_not_green_while_cells_are_missing(checkout):
    results = ("--results", str(checkout.root / "results.json"))
    checkout.add_example("shop")
    assert checkout.run("--store", "classic", *results) == 0
    assert checkout.run("--print", *results) == 3
    assert checkout.cells("shop") == ["holds"] * 5 + ["not run"] * 5
    assert checkout.run("--store", "containerd", *results) == 0
    assert checkout.run("--print", *results) == 0
    assert len(checkout.ran) == 10


def test_an_interrupted_run_does_not_show_an_earlier_result(checkout):
    arguments = (*ONE_COLUMN, "--results", str(checkout.root / "results.json"))
    checkout.add_example("shop")
    assert checkout.run(*arguments) == 0
    checkout.rows = [Row("examples/shop", raising(KeyboardInterrupt()))]
    assert checkout.run(*arguments) == 3


@pytest.mark.parametrize("text", ["", "{", "[{}]", "[1]"])
def test_a_damaged_file_of_results_is_refused_and_kept(checkout, text):
    checkout.add_example("shop")
    checkout.write("results.json", text)
    assert checkout.run("--results", str(checkout.root / "results.json")) == 2
    assert (checkout.root / "results.json").read_text() == text
