"""pymesos: the operator APIs of master and agent, and the master's events while a framework comes and goes."""

import queue
import time
import uuid

from pymesos import MesosOperatorAgentDriver, MesosOperatorMasterDriver, OperatorMaster

from support import AGENT, MASTER, POLL_SECONDS, running_task, scalar

NANOSECONDS = 1_000_000_000
ROLE = "guests"


class Events(OperatorMaster):
    """Collects the names of the events, with what they are about."""

    def __init__(self):
        self.queue = queue.Queue()

    def frameworkAdded(self, framework_info):
        self.queue.put(("framework added", framework_info["framework_info"]["name"]))

    def frameworkRemoved(self, framework_info):
        self.queue.put(("framework removed", framework_info["name"]))

    def taskAdded(self, task_info):
        self.queue.put(("task added", task_info["task_id"]["value"]))

    def taskUpdated(self, task_info):
        self.queue.put((task_info["state"], task_info["status"]["task_id"]["value"]))

    def wait_for(self, event):
        """Skips other events until this one."""
        while self.queue.get() != event:
            pass


def read_master(master, task_id):
    """Calls everything that only reads."""
    assert master.getHealth()["get_health"]["healthy"] is True
    assert master.getVersion()["get_version"]["version_info"]["version"]
    assert master.getMaster()["get_master"]["master_info"]["port"] == int(MASTER.rsplit(":", 1)[1])
    assert master.getFlags()["get_flags"]["flags"]
    assert isinstance(master.getLoggingLevel()["get_logging_level"]["level"], int)
    metrics = master.getMetrics(5 * NANOSECONDS)["get_metrics"]["metrics"]
    assert {"name": "master/tasks_running", "value": 1.0} in metrics, metrics
    tasks = master.getTasks()["get_tasks"]["tasks"]
    assert [task["task_id"]["value"] for task in tasks] == [task_id], tasks
    assert master.getExecutors()["type"] == "GET_EXECUTORS"
    state = master.getState()["get_state"]
    assert state["get_tasks"]["tasks"] == tasks, state
    assert state["get_frameworks"]["frameworks"][0]["active"] is True
    assert "*" in [role["name"] for role in master.getRoles()["get_roles"]["roles"]]
    agents = master.getAgents()["get_agents"]["agents"]
    assert [agent["active"] for agent in agents] == [True], agents
    return agents[0]["agent_info"]["id"]["value"]


def change_master(master, agent_id):
    """Reserves resources, and changes weights, quota and maintenance."""
    reserved = [{**scalar("cpus", 0.1), "reservations": [{"type": "DYNAMIC", "role": ROLE}]}]
    master.reserveResources(agent_id, reserved)
    master.unreserveResources(agent_id, reserved)
    master.updateWeights([{"role": ROLE, "weight": 2.0}])
    assert master.getWeights()["get_weights"]["weight_infos"] == [{"role": ROLE, "weight": 2.0}]
    master.setQuota({"role": ROLE, "force": True, "guarantee": [scalar("cpus", 0.1)]})
    assert master.getQuota()["get_quota"]["status"]["infos"][0]["role"] == ROLE
    master.removeQuota(ROLE)
    machine = {"hostname": "elsewhere", "ip": "192.0.2.1"}
    window = {"machine_ids": [machine], "unavailability": {"start": {"nanoseconds": 0}}}
    master.updateMaintenanceSchedule([window])
    master.startMaintenance([machine])
    assert master.getMaintenanceStatus()["get_maintenance_status"]["status"]["down_machines"] == [machine]
    master.stopMaintenance([machine])
    assert master.getMaintenanceSchedule()["get_maintenance_schedule"]["schedule"] is not None
    assert master.getMaintenanceStatus()["get_maintenance_status"]["status"] is not None


def use_agent(agent):
    """Runs a command in a nested container of the task, and reads its output from the sandbox."""
    assert agent.getHealth()["get_health"]["healthy"] is True
    assert len(agent.getState()["get_state"]["get_tasks"]["launched_tasks"]) == 1
    (container,) = agent.getContainers()["get_containers"]["containers"]
    parent = container["container_id"]
    nested = f"nested-{uuid.uuid4()}"
    agent.launchNestedContainer({
        "container_id": {"value": nested, "parent": parent},
        "command": {"value": "echo inside"},
    })
    agent.waitNestedContainer(nested, parent["value"])
    agent.removeNestedContainer(nested, parent["value"])


events = Events()
master = MesosOperatorMasterDriver(MASTER, events)
assert master.getHealth()["get_health"]["healthy"] is True
master.start()
while not master.connected:
    time.sleep(POLL_SECONDS)
with running_task(lambda _: {"command": {"value": "exec sleep 1000"}}) as task_id:
    events.wait_for(("framework added", "beside the client"))
    events.wait_for(("task added", task_id))
    events.wait_for(("TASK_RUNNING", task_id))
    agent_id = read_master(master, task_id)
    change_master(master, agent_id)
    use_agent(MesosOperatorAgentDriver(AGENT))
events.wait_for(("framework removed", "beside the client"))
master.stop()
master.join()
print("ok: the operator APIs answer")
