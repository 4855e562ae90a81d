"""Knows the reviews."""

from common import serve
from database import query

application = serve({"GET /best": lambda _query: (200, query("SELECT text FROM reviews")[0][0])})
