"""Keeps the orders. An order is new, then shipped, and then confirmed."""

import cache
from common import Answer, serve
from database import query


def add(order: str) -> Answer:
    query("INSERT INTO orders VALUES (%s, 'new') ON CONFLICT DO NOTHING", order)
    cache.count("orders")
    return 201, "stored"


def show(order: str) -> Answer:
    rows = query("SELECT state FROM orders WHERE id = %s", order)
    return 200, rows[0][0] if rows else "unknown"


def ship(_query: str) -> Answer:
    query("UPDATE orders SET state = 'shipped' WHERE state = 'new'")
    return 200, "shipped"


application = serve({"POST /add": add, "GET /show": show, "POST /ship": ship})
