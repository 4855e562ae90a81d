"""The way to Redis, whose data no request depends on."""

import redis
from common import TIMEOUT

server = redis.Redis("redis", socket_timeout=TIMEOUT, socket_connect_timeout=TIMEOUT)


def count(key: str) -> None:
    try:
        server.incr(key)
    except redis.RedisError as error:
        print(f"{key} is not counted: {error}")
