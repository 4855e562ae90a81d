"""Knows the items."""

from common import serve
from database import query

application = serve(
    {
        "GET /count": lambda _query: (200, query("SELECT count FROM items")[0][0]),
        "GET /price": lambda _query: (200, query("SELECT price FROM items")[0][0]),
    }
)
