"""Finds items, and suggests words."""

import threading

import cache
from common import Answer, ask, fixed, serve
from database import query

# The searches that may wait for `reviews` at once. The server has four threads.
waiting = threading.BoundedSemaphore(2 if fixed("threads") else 100)


def best_review() -> str:
    if not waiting.acquire(blocking=False):
        return "no review"
    try:
        return ask("reviews", "/best", timeout=10)
    except OSError:
        return "no review"
    finally:
        waiting.release()


def search(word: str) -> Answer:
    names = [name for (name,) in query("SELECT name FROM items WHERE name = %s", word)]
    return 200, f"{names}: {best_review()}"


def suggest(start: str) -> Answer:
    cache.count("suggestions")
    return 200, " ".join(word for word in ("table", "chair") if word.startswith(start))


application = serve({"GET /search": search, "GET /suggest": suggest})
