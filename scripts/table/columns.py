"""The columns: each setting that mesita offers, on each image store."""

from dataclasses import dataclass
from enum import Enum


class Setting(Enum):
    TEST = "test"
    UP = "up"
    DEV = "dev"
    ONE_NODE = "one-node"
    THREE_NODES = "three-nodes"


class Store(Enum):
    CLASSIC = "classic"
    CONTAINERD = "containerd"


LAPTOP_SETTINGS = (Setting.TEST, Setting.UP, Setting.DEV)
NODE_SETTINGS = (Setting.ONE_NODE, Setting.THREE_NODES)
HEADINGS = {
    Setting.TEST: "a test",
    Setting.UP: "up -d",
    Setting.DEV: "dev --agents 3",
    Setting.ONE_NODE: "one node",
    Setting.THREE_NODES: "three nodes",
}


@dataclass(frozen=True)
class Column:
    store: Store
    setting: Setting

    @property
    def name(self) -> str:
        return f"{self.store.value}/{self.setting.value}"
