"""Tests virtual hosts through the Python package, without Docker. tests/e2e/languages.rs runs them."""

import multiprocessing
import os
import re
import select
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

import mesita
import pytest

# Generous enough for a heavily loaded machine. No test waits for it to expire.
DEADLINE = 120

# Responds to each TCP connection and UDP datagram with its host's name.
SERVER = """
import select, socket
tcp = socket.create_server(("0.0.0.0", 7000))
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("0.0.0.0", 7000))
name = socket.gethostname().encode()
print("started {name}", flush=True)
while True:
    try:
        if udp in select.select([tcp, udp], [], [])[0]:
            udp.sendto(name, udp.recvfrom(100)[1])
        else:
            with tcp.accept()[0] as connection:
                connection.sendall(name)
    except OSError:
        pass
"""
CLIENT = "import socket, sys; print(socket.create_connection((sys.argv[1], int(sys.argv[2]))).recv(100).decode(), end='')"
PYTHON = [sys.executable, "-S", "-c"]


def run_servers(hosts):
    return hosts.run(
        sys.executable, ["-S", "-c", SERVER], name="db", replicas=3, ports=[7000], udp_ports=[7000], ready_log="started", timeout=DEADLINE
    )


def ask(address):
    with socket.create_connection(address, timeout=DEADLINE) as connection:
        return connection.recv(100).decode()


def ask_from(source, name, port=7000):
    return source.exec([*PYTHON, CLIENT, name, str(port)])


def wait_until(condition):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition is still false"
        time.sleep(0.01)


def wait_for_crashes(hosts, count):
    """Wait until the latest nemesis has crashed this many hosts."""
    wait_until(lambda: hosts.report().rpartition("the nemesis starts")[2].count(" crashed\n") >= count)


def test_replicas_share_a_port_and_find_each_other_by_name(mesita_hosts):
    db = run_servers(mesita_hosts)
    assert [ask(replica.address(7000)) for replica in db.replicas()] == ["agent-0", "agent-1", "agent-2"]
    assert [replica.host() for replica in db.replicas()] == mesita_hosts.all()
    last = mesita_hosts.host(2)
    assert (last.number, last.name, last.address(7000)) == (2, "agent-2", db.replica(3).address(7000))
    assert [ask_from(db, name).stdout for name in ("db-2", last.ip)] == ["agent-1", "agent-2"]
    assert last.udp_address(7000) == db.replica(3).udp_address(7000)
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(DEADLINE)
        udp.sendto(b"?", last.udp_address(7000))
        assert udp.recv(100) == b"agent-2"

    with socket.create_server(("127.0.0.1", 0)) as mock:
        mock.settimeout(DEADLINE)
        ip, port = mesita_hosts.expose(mock.getsockname())
        client = mesita_hosts.spawn(sys.executable, ["-c", CLIENT, ip, str(port)], name="client")
        with mock.accept()[0] as connection:
            connection.sendall(b"mock")
    assert (client.wait_exit(DEADLINE), client.logs()) == (0, "mock\n")


@pytest.mark.parametrize(
    "inject",
    [
        lambda hosts, db: hosts.partition(db.replica(1), [hosts.host(1)]),
        lambda hosts, db: hosts.isolate("db-2"),
        lambda hosts, db: hosts.link(db.replica(1), "db-2:7000").one_way().cut(),
        lambda hosts, db: hosts.link("agent-1", "@all").hang(),
    ],
    ids=["partition", "isolate", "one-way", "hang"],
)
def test_a_fault_blocks_a_client_until_it_is_healed(mesita_hosts, inject):
    db = run_servers(mesita_hosts)
    with inject(mesita_hosts, db) as outage:
        client = mesita_hosts.spawn(sys.executable, ["-c", CLIENT, "db-2", "7000"], name="client", on_hosts=[0])
        wait_until(lambda: outage.packets() > 0)
        assert ask(db.replica(2).address(7000)) == "agent-1"
        assert client.logs() == ""
        assert outage.description in mesita_hosts.report()
    assert (client.wait_exit(DEADLINE), client.logs()) == (0, "agent-1\n")


def test_healing_one_fault_leaves_the_other(mesita_hosts):
    db = run_servers(mesita_hosts)
    mesita_hosts.link("db-1", "db-2").reset()
    mesita_hosts.link("db-1", "db-3").cut().heal_after(0.01)
    assert ask_from(db, "db-3").stdout == "agent-2"
    assert re.search("ConnectionRe(set|fused)Error", ask_from(db, "db-2").stderr)
    mesita_hosts.heal()
    assert ask_from(db, "db-2").stdout == "agent-1"


def test_a_crashed_host_returns_with_its_data(mesita_hosts):
    replica = run_servers(mesita_hosts).replica(2)
    host = replica.host()
    replica.write_file("wal", "rows")
    mark = replica.log_mark()
    host.crash()
    assert replica.wait_exit(DEADLINE) == 137
    assert (replica.data_dir() / "wal").read_text() == (host.data_dir() / "db-2/wal").read_text() == "rows"
    with pytest.raises(mesita.Error, match="agent-1 is down"):
        host.exec("true")
    with pytest.raises(mesita.NotRunningError):
        replica.kill()
    host.restart()
    mesita_hosts.wait_healthy(DEADLINE)
    assert (replica.logs(after=mark), replica.exec("cat wal").stdout) == ("started db-2\n", "rows")
    with pytest.raises(mesita.Error, match="crash it first"):
        host.restart()


def test_a_host_is_paused_and_its_disk_is_filled(mesita_hosts):
    db = run_servers(mesita_hosts)
    host = db.host()
    host.pause()
    with pytest.raises(mesita.WaitTimeoutError, match="agent-0 is paused"):
        db.replica(1).wait_healthy(0.1)
    db.replica(2).wait_healthy(DEADLINE)
    host.resume()
    assert ask(db.address(7000)) == "agent-0"
    write = "head -c 100000 /dev/zero > file"
    host.fill_disk()
    with pytest.raises(mesita.CommandError, match="No space left on device"):
        host.exec(write).check()
    host.free_disk()
    host.exec(write).check()


def test_a_program_that_does_not_become_ready_is_explained(mesita_hosts):
    with pytest.raises(mesita.ServiceError, match=r"(?s)bad-1 exited unexpectedly with code 3.*\| no config"):
        mesita_hosts.run("sh", ["-c", "echo no config; exit 3"], name="bad", ports=[1], timeout=DEADLINE)
    with pytest.raises(mesita.ServiceError, match="install it, or give its path"):
        mesita_hosts.run("/absent/program")
    with pytest.raises(TimeoutError, match="sleep-1 to become ready"):
        mesita_hosts.run("sleep", ["1000"], ready_command="false", timeout=0.1)
    with pytest.raises(TimeoutError, match="the command to finish"):
        mesita_hosts.host(0).exec("sleep 1000", timeout=0.1)


def test_readiness_checks_and_files_use_placeholders(mesita_hosts):
    arguments = ["-m", "http.server", "80"]
    options = {"files": {"{x}/page": "{name}", "web-1": ""}, "ports": [80], "timeout": DEADLINE}
    web = mesita_hosts.run(sys.executable, arguments, name="web", ready_http=(80, "/{name}"), **options)
    assert web.read_file("{x}/page") == b"web-1"
    web.wait_for_log('"GET /web-1 HTTP/1.1" 200', DEADLINE)
    mesita_hosts.run("sleep", ["1000"], files={"id": "{replica}"}, ready_command="grep {replica} id", timeout=DEADLINE)


def test_mistakes_are_named_and_leave_the_cluster_usable():
    with mesita.Cluster(agents=3, virtual_hosts=True) as cluster:
        hosts = cluster.hosts
        db = run_servers(hosts)
        mistakes = {
            "do not support `scale`": lambda: db.scale(2),
            "do not support `run`": db.run,
            "do not support `copy_in`": lambda: db.copy_in("a", "b"),
            "do not support `copy_out`": lambda: db.copy_out("a", "b"),
            "do not support `stdin`": lambda: db.exec("cat", stdin="text"),
            "do not support `user`": lambda: db.exec("true", user="other"),
            "do not support `workdir`": lambda: db.exec("true", workdir="."),
            "do not support `env`": lambda: db.exec("true", env={"A": "b"}),
            "do not support Compose projects": lambda: cluster.up("compose.yaml"),
            "do not support `lose_agent`": lambda: cluster.lose_agent(0),
            "there is no host 3": lambda: hosts.host(3),
            "has no replica 4": db.replica(4).host,
            "does not declare port 80": lambda: db.address(80),
            'did you mean "agent-1"': lambda: hosts.link("agnet-1", "db"),
            "on both sides": lambda: hosts.partition(db, "agent-0"),
            "already in use": lambda: hosts.spawn("true", name="db"),
            "must be a list": lambda: hosts.spawn("true", "--help"),
            "only one of": lambda: hosts.spawn("true", ready_log="a", ready_command="b"),
            "not valid UTF-8": lambda: hosts.spawn("true", [os.fsdecode(b"\xff")]),
            "70000": lambda: hosts.spawn("true", ports=[70000]),
            "expected one of `partition`, `one_way_partition`": lambda: hosts.nemesis(faults="flood"),
            "between 10 ms and one hour": lambda: hosts.nemesis(fault_duration=0),
            "before the nemesis injected a fault": lambda: hosts.nemesis(fault_duration=3600).finish(),
        }
        for message, mistake in mistakes.items():
            with pytest.raises(mesita.DefinitionError, match=message):
                mistake()
        assert ask(db.address(7000)) == "agent-0"
    with pytest.raises(mesita.Error, match="the cluster has stopped"):
        db.logs()


def test_programs_get_the_environment_and_directory_at_the_time_of_the_call(monkeypatch, tmp_path):
    monkeypatch.setenv("RUST_LOG", "early")
    with mesita.Cluster(virtual_hosts=True) as cluster:

        def variables(name, **options):
            program = cluster.hosts.spawn(Path("env"), name=name, **options)
            assert program.wait_exit(DEADLINE) == 0
            return dict(line.split("=", 1) for line in program.logs().splitlines())

        monkeypatch.chdir(tmp_path)
        (tmp_path / "env").symlink_to(shutil.which("env"))
        for name in ("RUST_LOG", "PASSED", "REPLACED", "PRIVATE", "LLVM_PROFILE_FILE"):
            monkeypatch.setenv(name, "late")
        found = variables("first", pass_env=["PASSED", "REPLACED", "NOT_SET"], env={"REPLACED": "{name}"})
        assert [found["RUST_LOG"], found["PASSED"], found["REPLACED"]] == ["late", "late", "first-1"]
        assert found["LLVM_PROFILE_FILE"] == str(tmp_path / "late")
        assert not {"PRIVATE", "NOT_SET"} & found.keys()
        monkeypatch.delenv("RUST_LOG")
        assert "RUST_LOG" not in variables("second")


def test_the_binary_ignores_the_variables_of_virtual_hosts(monkeypatch, capfd):
    monkeypatch.setenv("MESITA_NEMESIS_SEED", "not a number")
    monkeypatch.setenv("MESITA_HOST_DIR", "/absent")
    with (
        mesita.Cluster(virtual_hosts=True) as cluster,
        pytest.raises(mesita.DefinitionError, match="MESITA_NEMESIS_SEED must be a non-negative integer"),
    ):
        cluster.hosts.nemesis()
    assert "MESITA_" not in capfd.readouterr().err


def test_a_seed_repeats_the_faults_and_everything_recovers(mesita_hosts, monkeypatch):
    db = run_servers(mesita_hosts)
    settings = {"faults": ["crash", "partition", "pause"], "fault_duration": 0.02}
    with mesita_hosts.nemesis(**settings) as first:
        wait_for_crashes(mesita_hosts, 2)
    monkeypatch.setenv("MESITA_NEMESIS_SEED", str(first.seed))
    with mesita_hosts.nemesis(**settings) as second:
        wait_for_crashes(mesita_hosts, 2)
    assert len(first.faults) >= 4
    assert (second.seed, second.faults[:4]) == (first.seed, first.faults[:4])
    assert [ask_from(db, name).stdout for name in ("db-2", "db-3")] == ["agent-1", "agent-2"]


def test_a_nemesis_fails_if_a_replica_does_not_recover(mesita_hosts):
    once = "test -e lock && exit 9; touch lock; echo started; exec sleep 1000"
    mesita_hosts.run("sh", ["-c", once], name="fragile", ready_log="started", timeout=DEADLINE)
    with (
        pytest.raises(mesita.ServiceError, match=r"(?s)fragile-1 exited unexpectedly with code 9.*nemesis seed: 7"),
        mesita_hosts.nemesis(seed=7, faults="crash", on_hosts=[0], fault_duration=0.02),
    ):
        wait_for_crashes(mesita_hosts, 1)


def test_a_crash_that_the_test_has_not_noticed_fails_the_cluster():
    with pytest.raises(mesita.ServiceError, match="db-1 exited unexpectedly with code 4"), mesita.Cluster(virtual_hosts=True) as cluster:
        cluster.hosts.spawn("sh", ["-c", "exit 4"], name="db")
        wait_until(lambda: "db-1 exited with code 4" in cluster.hosts.report())
    cluster.close()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_worker_neither_uses_the_cluster_nor_keeps_it_running():
    def work():
        with pytest.raises(mesita.Error, match="a forked process cannot use") as raised:
            cluster.hosts.heal()
        theirs.send(raised.typename)
        # It ends by itself only if closing the cluster waits for it.
        theirs.poll(DEADLINE)

    ours, theirs = multiprocessing.Pipe()
    worker = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    with mesita.Cluster(virtual_hosts=True) as cluster:
        worker.start()
        assert ours.poll(DEADLINE) and ours.recv() == "Error"
        cluster.hosts.heal()
    assert worker.is_alive()
    ours.send("stop")
    worker.join()


FAILING_TESTS = """
import time, mesita

def fail(hosts, seed):
    hosts.run("sh", ["-c", f"echo ready {seed}; exec sleep 1000"], ready_log="ready", timeout=120)
    with hosts.nemesis(seed=seed, faults="crash", on_hosts=[0], fault_duration=0.05):
        while "agent-0 crashed" not in hosts.report():
            time.sleep(0.01)
        assert False

def test_fixture(mesita_hosts):
    fail(mesita_hosts, 41)

def test_own_cluster():
    with mesita.Cluster(virtual_hosts=True) as cluster:
        fail(cluster.hosts, 42)
"""


def test_a_failed_test_shows_the_timeline_and_the_seed(tmp_path):
    (tmp_path / "test_a.py").write_text(FAILING_TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "mesita.pytest_plugin"]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "\n2 failed" in ended.stdout, ended.stdout
    reports = ended.stdout.split("mesita: virtual hosts")[1:]
    for seed, report in zip((41, 42), reports, strict=True):
        for text in (f"sh-1 | ready {seed}", "==> agent-0 crashed", f"nemesis seed: {seed}"):
            assert text in report, ended.stdout


def test_closing_lets_programs_save_data_and_kills_those_that_ignore_sigterm(tmp_path):
    saved = tmp_path / "coverage"
    loop = "echo ready $$; while :; do sleep 0.05; done"
    with mesita.Cluster(virtual_hosts=True) as cluster:
        scripts = {"polite": f"trap 'sleep 0.1; : > {saved}; exit' TERM; {loop}", "stubborn": f"trap '' TERM; {loop}"}
        services = [cluster.hosts.spawn("sh", ["-c", script], name=name) for name, script in scripts.items()]
        processes = [os.pidfd_open(int(service.wait_for_log("ready", DEADLINE).split()[1])) for service in services]
    assert saved.exists()
    assert_exited(processes)


KILLED_TEST = """
import os, sys, mesita
cluster = mesita.Cluster(agents=2, virtual_hosts=True)
script = "trap '' TERM; setsid sleep 1000 & echo ready $PPID $$ $!; wait"
service = cluster.hosts.spawn("sh", ["-c", script], replicas=2)
lines = [replica.wait_for_log("ready", 120) for replica in service.replicas()]
cluster.hosts.host(1).pause()
# The child keeps the driver's input open, as a `multiprocessing` worker would.
if os.fork():
    print(*lines, flush=True)
sys.stdin.read()
os._exit(0)
"""


def test_killing_python_leaves_no_process():
    with subprocess.Popen([sys.executable, "-c", KILLED_TEST], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        processes = [os.pidfd_open(int(pid)) for pid in set(re.findall(rb"\d+", test.stdout.readline()))]
        assert len(processes) == 5, "expected the driver, two replicas and their children"
        test.kill()
        assert_exited(processes)


def assert_exited(pidfds):
    for pidfd in pidfds:
        assert select.select([pidfd], [], [], DEADLINE)[0], "a process is still running"
        os.close(pidfd)


def test_forbidden_namespaces_raise_an_error_with_the_remedy():
    # The limit applies only inside the user namespace that `unshare` creates for this command.
    limited = 'echo 0 > /proc/sys/user/max_user_namespaces && exec "$@"'
    start = "import mesita\ntry: mesita.Cluster(virtual_hosts=True)\nexcept mesita.Error as error: print(error)"
    command = ["unshare", "--map-root-user", "sh", "-c", limited, "sh", sys.executable, "-c", start]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "user.max_*_namespaces" in ended.stdout, ended.stderr


def test_hosts_must_be_requested_and_are_limited():
    with pytest.raises(mesita.Error, match="between 1 and 32 agents"):
        mesita.Cluster(agents=33, virtual_hosts=True)
    with mesita.Cluster() as cluster, pytest.raises(mesita.DefinitionError, match="virtual_hosts=True"):
        _ = cluster.hosts
