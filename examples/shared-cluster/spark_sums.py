"""Sums the even and the odd numbers below 1000, with a shuffle. The tasks wait for the file in the first argument."""

import sys
import time
from operator import add
from pathlib import Path

from pyspark import SparkContext  # type: ignore[import-not-found]

finish = Path(sys.argv[1])


def by_parity(number: int) -> tuple[int, int]:
    while not finish.exists():
        time.sleep(0.2)
    return number % 2, number


with SparkContext(appName="spark") as spark:
    sums = spark.parallelize(range(1000), 4).map(by_parity).reduceByKey(add, 2).collectAsMap()
print(sums[0], sums[1])
