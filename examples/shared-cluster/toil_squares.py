"""Sums the squares of 1 to 7, with one job for each square. The jobs wait for the file in --finish."""

import time
from pathlib import Path

from toil.common import Toil  # type: ignore[import-not-found]
from toil.job import Job  # type: ignore[import-not-found]


def square(number: int, finish: Path) -> int:
    while not finish.exists():
        time.sleep(0.2)
    return number * number


def total(squares: list[int]) -> int:
    return sum(squares)


def fan_out(job: Job, finish: Path) -> object:
    squares = [job.addChildFn(square, number, finish).rv() for number in range(1, 8)]
    return job.addFollowOnFn(total, squares).rv()


if __name__ == "__main__":
    parser = Job.Runner.getDefaultArgumentParser()
    parser.add_argument("--finish", type=Path, required=True)
    options = parser.parse_args()
    with Toil(options) as workflow:
        print(workflow.start(Job.wrapJobFn(fan_out, options.finish)))
