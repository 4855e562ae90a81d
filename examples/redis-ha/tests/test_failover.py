import time
from urllib.request import urlopen

REPLICAS = ["redis-1", "redis-2", "redis-3"]


def ask(project, note=None):
    """Adds a note or lists all. It tries again while the replicas elect a primary."""
    deadline = time.monotonic() + 120
    while True:
        try:
            with urlopen(f"{project.service('web').url(8000)}/{note or ''}", data=note and b"", timeout=10) as answer:
                return set(answer.read().decode().split())
        except OSError:
            assert time.monotonic() < deadline, "no primary has answered"
            time.sleep(0.5)


def primary(project):
    (name,) = (name for name in REPLICAS if project.service(name).exec(["redis-cli", "role"]).stdout.startswith("master"))
    return name


def test_the_notes_outlive_the_machine_of_the_primary(mesita_cluster, mesita_project):
    ask(mesita_project, "before")
    old = primary(mesita_project)
    with mesita_cluster.lose_agent(mesita_project.service(old).agent()):
        ask(mesita_project, "during")
    mesita_project.wait_healthy(120)
    assert ask(mesita_project) == {"before", "during"}
    assert primary(mesita_project) != old


def test_a_frozen_primary_is_replaced_and_returns_as_a_secondary(mesita_project):
    ask(mesita_project, "before")
    old = mesita_project.service(primary(mesita_project))
    old.pause()
    ask(mesita_project, "during")
    old.unpause()
    ask(mesita_project, "after")
    assert ask(mesita_project) == {"before", "during", "after"}


def test_the_primary_hands_its_role_over_before_a_restart(mesita_project):
    ask(mesita_project, "before")
    old = primary(mesita_project)
    mesita_project.service(old).restart()
    mesita_project.wait_healthy(120)
    assert ask(mesita_project) == {"before"}
    assert primary(mesita_project) != old


def test_a_primary_that_returns_empty_leaves_its_role_to_a_secondary(mesita_project):
    ask(mesita_project, "before")
    old = primary(mesita_project)
    # The sentinels must not miss it before it is back.
    for slot in (1, 2, 3):
        mesita_project.service(f"sentinel-{slot}").exec("redis-cli -p 26379 sentinel set main down-after-milliseconds 15000").check()
    mesita_project.service(old).exec("rm -r /data/*; redis-cli shutdown nosave now force")
    deadline = time.monotonic() + 120
    others = [mesita_project.service(name) for name in REPLICAS if name != old]
    while not any(other.exec(["redis-cli", "role"]).stdout.startswith("master") for other in others):
        assert time.monotonic() < deadline, "no secondary has taken over"
        time.sleep(0.5)
    assert ask(mesita_project) == {"before"}
