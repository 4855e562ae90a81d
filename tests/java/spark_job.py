"""The job of scripts/labs/spark.sh: sums numbers by key, and checks the result.

Each argument is a directory, and stands for one run. Its reducers announce themselves there, and wait for the file
`go`, so that a fault always hits the middle of a shuffle.
"""

import os
import sys
import time
from operator import add
from pathlib import Path

from pyspark import SparkContext

NUMBERS, KEYS, PARTITIONS = 200_000, 101, 6


def wait_for(path):
    while not path.exists():
        time.sleep(0.1)


def run(spark, gate):
    def hold(rows):
        # The executor's JVM has started the daemon that has forked this worker.
        executor = Path(f"/proc/{os.getppid()}/stat").read_text().split()[3]
        (gate / f"{executor}.pid").touch()
        wait_for(gate / "go")
        return rows

    pairs = spark.range(NUMBERS, numSlices=PARTITIONS).map(lambda number: (number % KEYS, number))
    sums = pairs.reduceByKey(add).mapPartitions(hold).collect()
    assert sorted(sums) == [(key, sum(range(key, NUMBERS, KEYS))) for key in range(KEYS)], sums
    (gate / "correct").touch()
    wait_for(gate / "next")


with SparkContext(appName="shuffle") as context:
    for argument in sys.argv[1:]:
        run(context, Path(argument))
