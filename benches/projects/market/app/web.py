"""The pages of the market."""

import threading
import time

import cache
from common import TIMEOUT, Answer, ask, fixed, serve

# Seconds for which the circuit breaker spares `orders` after a failure.
BREAKER_TIME = 0.5


class State:
    price = ""
    orders_failed_at: float | None = None


def refresh_price() -> None:
    try:
        State.price = ask("stock", "/price")
    except OSError as error:
        print(f"the price is not refreshed: {error}")
        if not fixed("cache"):
            State.price = ""


def keep_price() -> None:
    while True:
        time.sleep(0.7)
        refresh_price()


def page(_query: str) -> Answer:
    """It is meant to work without `stock`, too."""
    cache.count("visits")
    try:
        count = ask("stock", "/count", timeout=TIMEOUT if fixed("timeout") else None)
    except OSError:
        count = "unknown"
    return 200, f"in stock: {count}"


def price(_query: str) -> Answer:
    """The price comes from a copy, so that it needs no other service."""
    return (200, State.price) if State.price else (500, "no price")


def is_in_stock() -> bool:
    try:
        return int(ask("stock", "/count")) > 0
    except OSError:
        return False


def take_order(order: str) -> Answer:
    if fixed("order") and not is_in_stock():
        return 503, "not ordered"
    try:
        ask("orders", f"/add?{order}", "POST")
    except OSError:
        # Without an answer, the order may be stored or not.
        return 502, "ask again later"
    if not fixed("order") and not is_in_stock():
        return 503, "not ordered"
    return 201, "ordered"


def show_order(order: str) -> Answer:
    failed_at = State.orders_failed_at
    if failed_at and (not fixed("breaker") or time.monotonic() < failed_at + BREAKER_TIME):
        return 503, "the circuit is open"
    try:
        return 200, ask("orders", f"/show?{order}")
    except OSError as error:
        print(f"opening the circuit: {error}")
        State.orders_failed_at = time.monotonic()
        return 502, "no state"


while not State.price:
    refresh_price()
threading.Thread(target=keep_price, daemon=True).start()
application = serve(
    {
        "GET /": page,
        "GET /price": price,
        "GET /reviews": lambda _query: (200, ask("reviews", "/best")),
        "POST /order": take_order,
        "GET /order": show_order,
    }
)
