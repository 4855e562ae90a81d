"""Tests that the checks of the table fail when mesita breaks a promise. A script of answers stands in for the hosts."""

import json
import re
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from table import expect
from table.cli import ROOT
from table.columns import Setting
from table.commands import Output
from table.projects import Project
from table.results import CheckFailed
from table.rows import ROWS, deployments, examples
from table.sources import find_sources

HEALTHY_ROLES = ("primary", "secondary", "secondary")


class ScriptedProject(Project):
    """Answers each line by the first pattern that it contains. A list has successive answers, and its last one stays."""

    def __init__(self, folder, answers):
        (folder / "client").mkdir()
        lab = SimpleNamespace(
            work=folder, addresses={"client": "10.99.0.1"}, run=self.run_on_host, has_containerd_store=False
        )
        super().__init__(lab, "shop")
        self.answers = {
            pattern: list(answer) if isinstance(answer, list) else [answer]
            for pattern, answer in answers.items()
        }
        self.lost = []

    def attempt(self, line):
        for pattern, answers in self.answers.items():
            if re.search(pattern, line):
                answer = answers.pop(0) if len(answers) > 1 else answers[0]
                if isinstance(answer, Output):
                    return answer
                return Output(
                    line, 0, answer if isinstance(answer, str) else json.dumps(answer), ""
                )
        return Output(line, 0, "", "")

    def spawn(self, line):
        return SimpleNamespace(finish=lambda: self.attempt(line))

    def run_on_host(self, host, line):
        return self.attempt(f"on {host}: {line}")

    def _start(self):
        return self.run("start")

    @contextmanager
    def without(self, replica):
        self.lost.append(replica)
        yield


@pytest.fixture
def check(tmp_path, monkeypatch):
    # Each wait gets one attempt.
    monkeypatch.setattr(expect.eventually, "__defaults__", (0,))

    def run_check(name, setting, answers):
        project = ScriptedProject(tmp_path, answers)
        [row] = [row for row in ROWS if row.name == name]
        source = find_sources(ROOT)[name]
        row.check(
            SimpleNamespace(
                source=source, setting=setting, open_project=lambda *images, name="": project
            )
        )
        return project

    return run_check


def failed(stderr, code=1):
    return Output("the command", code, "", stderr)


def roles(*shown):
    instances = [
        {"service": f"/shop/redis-{slot}", "role": role, "health": "healthy"}
        for slot, role in enumerate(shown, start=1)
    ]
    return {"instances": instances}


def releases(*outcomes):
    return {
        "releases": [
            {"number": number, "verdict": {"outcome": outcome}}
            for number, outcome in enumerate(outcomes)
        ]
    }


FAILOVER = {
    "POST": "",
    "curl": ["hello", "hello again"],
    "exec redis-1": "master",
    "exec redis-[23]": "slave",
    "ps redis": roles(*HEALTHY_ROLES),
}
ROLLBACK = {
    "curl": "version-1",
    "mesita deploy": failed("rolled back", 5),
    "mesita releases": releases("succeeded", "failed", "succeeded"),
}
PLACEMENT = {"on two.*=db": "a", "=logs": "a", "on (one|two).*=web": "a", "on three.*=web": "a b"}
NEVER_LOADED = """\
warning: the dump of shop_postgres has never been loaded
warning: the dump of shop_shop has never been loaded
"""
RESTORE = {
    # Before and after the backup, and before and after the restore.
    "LLEN": ["10", "20", "21", "15"],
    "/proc/1/stat": "100",
    "volume backups": {"backups": [{"verified": "now"}]},
}


def test_the_fail_over_takes_the_primary_away(check):
    assert check("examples/redis-ha", Setting.UP, FAILOVER).lost == ["redis-1"]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"POST": failed("error: 503")}, "503"),
        ({"POST": ["", failed("error: 503")]}, "still after"),
        ({"ps redis": roles("primary", "primary", "primary")}, "the roles in `mesita ps`"),
        ({"ps redis": roles("secondary", "primary", "secondary")}, "the roles in `mesita ps`"),
        (
            {"ps redis": [roles(*HEALTHY_ROLES), roles("primary", "secondary")]},
            "the roles in `mesita ps`",
        ),
        ({"exec redis-[23]": "master"}, "the number of primaries"),
        ({"exec redis-1": "slave"}, "the number of primaries"),
        ({"curl": ["hello", "again"]}, "the notes after the loss"),
        ({"curl": ["hello", "hello again", ""]}, "the notes after its return"),
        ({"start": "warning: `primary` has no effect"}, "has no effect"),
    ],
)
def test_a_broken_fail_over_fails(check, change, message):
    with pytest.raises(CheckFailed, match=message):
        check("examples/redis-ha", Setting.UP, FAILOVER | change)


@pytest.mark.parametrize(
    "summary", ["=== 2 passed, 1 skipped in 9s ===", "=== 3 skipped in 1s ==="]
)
def test_skipped_tests_of_an_example_are_not_green(summary):
    with pytest.raises(CheckFailed, match="not all tests have passed"):
        examples.expect_all_passed(Output("pytest", 0, summary, ""))


def test_the_rollback_runs_the_text_of_the_guide(check):
    project = check("guides/releases#roll-back-automatically", Setting.ONE_NODE, ROLLBACK)
    assert (project.folder / "compose.yaml").read_text() in (
        ROOT / "docs/guides/releases.md"
    ).read_text()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"mesita deploy": "deployed"}, "the exit code"),
        ({"curl": ["version-1", "version-2"]}, "the answer after the rollback"),
        ({"mesita releases": releases("succeeded")}, "the verdicts"),
    ],
)
def test_a_broken_rollback_fails(check, change, message):
    with pytest.raises(CheckFailed, match=message):
        check("guides/releases#roll-back-automatically", Setting.ONE_NODE, ROLLBACK | change)


def test_the_placement_is_read_from_the_engines(check):
    project = check("guides/placement", Setting.THREE_NODES, PLACEMENT)
    assert deployments.containers_by_host(project, "web") == {"one": 1, "two": 1, "three": 2}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"on one.*=db": "a"}, "the nodes of db"),
        ({"=logs": ["a", "a", ""]}, "the nodes of logs"),
        ({"on (one|two).*=web": ["a b", "a"], "on three.*=web": "a"}, "in the zones"),
    ],
)
def test_a_wrong_placement_fails(check, change, message):
    with pytest.raises(CheckFailed, match=message):
        check("guides/placement", Setting.THREE_NODES, PLACEMENT | change)


@pytest.mark.parametrize("answer", ["deployed", failed("not enough memory", 5)])
def test_one_node_must_refuse_the_placement_for_its_rule(check, answer):
    with pytest.raises(CheckFailed):
        check("guides/placement", Setting.ONE_NODE, {"mesita deploy": answer})


def test_the_recipe_for_postgresql_also_dumps_the_default_database(check):
    answers = RESTORE | {"SELECT count": RESTORE["LLEN"] * 2, "start": NEVER_LOADED}
    project = check("guides/backups#databases/1", Setting.ONE_NODE, answers)
    text = (project.folder / "compose.yaml").read_text()
    assert re.findall(r"dump: .*pg_dump .* (\w+)\n", text) == ["postgres", "shop"]


@pytest.mark.parametrize(
    ("printed", "message"),
    [("deployed", "never been loaded"), (NEVER_LOADED + "warning: no key", "no key")],
)
def test_a_new_dump_must_get_its_warning_and_no_other(check, printed, message):
    with pytest.raises(CheckFailed, match=message):
        check("guides/backups#databases/1", Setting.ONE_NODE, {"start": printed})


def test_a_recipe_is_declared_as_the_guide_has_it(check):
    project = check("guides/backups#databases/3", Setting.ONE_NODE, RESTORE)
    assert "\n        # Redis" in (project.folder / "compose.yaml").read_text()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"LLEN": ["10", "20", "21"]}, "expected 10 to 20, found 21"),
        ({"LLEN": ["10", "20", "21", "9"]}, "expected 10 to 20, found 9"),
        ({"LLEN": "0"}, "has written 0 of 5 rows"),
        ({"LLEN": "10"}, "has written 10 of 11 rows"),
        ({"until": failed("connection reset")}, "connection reset"),
        ({"/proc/1/stat": ["100", "200"]}, "the start of the database"),
        ({"volume backups": {"backups": [{"verified": None}]}}, "verified"),
    ],
)
def test_a_broken_backup_fails(check, change, message):
    with pytest.raises(CheckFailed, match=message):
        check("guides/backups#databases/3", Setting.ONE_NODE, RESTORE | change)


def test_a_route_that_takes_a_longer_word_fails(check):
    with pytest.raises(CheckFailed, match="the answers of"):
        check("guides/ingress", Setting.UP, {"curl.*/api": "api", "curl": "web"})


def test_a_missing_header_of_the_proxy_protocol_fails_on_three_nodes(check):
    with pytest.raises(CheckFailed, match="the first bytes"):
        check(
            "guides/ingress#get-the-clients-ip-address",
            Setting.THREE_NODES,
            {"/dev/tcp": b"twenty-bytes-of-text".hex()},
        )


PASSWORDS = {"wonderland": "404", "%61dmin": "400", "/admin": "401"}
SESSIONS = {"cgi-bin/env": "HTTP_X_AUTH_REQUEST_USER=alice", "write-out": "302"}
CLIENT_LIMITS = {"/admin": "403", "/login": "404\n" * 5 + "429\n" * 15}


@pytest.mark.parametrize(
    ("anchor", "answers", "message"),
    [
        ("require-a-password", PASSWORDS | {"/admin": "404"}, "expected '401'"),
        ("require-a-password", PASSWORDS | {"%61dmin": "404"}, "expected '400'"),
        ("oauth2-proxy", SESSIONS | {"write-out": "200"}, "without a session"),
        ("oauth2-proxy", SESSIONS | {"cgi-bin/env": "HTTP_X_AUTH_REQUEST_USER=alice forged"}, "forged"),
        ("limit-addresses-and-request-rates", CLIENT_LIMITS | {"/admin": "404"}, "expected '403'"),
        ("limit-addresses-and-request-rates", CLIENT_LIMITS | {"/login": "404\n" * 20}, "later logins"),
    ],
)
def test_a_rule_that_lets_a_request_through_fails(check, anchor, answers, message):
    with pytest.raises(CheckFailed, match=message):
        check(f"guides/ingress-rules#{anchor}", Setting.UP, answers)
