"""Stands for a mail server."""

from common import serve

application = serve({"POST /send": lambda order: (200, f"order {order} is confirmed")})
