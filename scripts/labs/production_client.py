#!/usr/bin/env python3
"""The steady client of production.sh: production_client.py CERTIFICATE ADDRESS

Sends orders to the ingress at ADDRESS until it is ended, and never repeats one. Prints a line for each: the times of its
start and its end, its id, and the status with the version of the service, or the error.
"""
import http.client
import socket
import ssl
import sys
import time
import uuid

HOST = "orders.example"
PAUSE_SECONDS = 0.1
TIMEOUT_SECONDS = 10
# So both new connections and open ones meet each change.
ORDERS_PER_CONNECTION = 20


def main(certificate: str, address: str) -> None:
    context = ssl.create_default_context(cafile=certificate)
    while True:
        connection = http.client.HTTPConnection(HOST)
        for number in range(ORDERS_PER_CONNECTION):
            began, order = time.time(), uuid.uuid4().hex
            try:
                if number == 0:
                    plain = socket.create_connection((address, 443), TIMEOUT_SECONDS)
                    connection.sock = context.wrap_socket(plain, server_hostname=HOST)
                connection.request("POST", f"/{order}")
                response = connection.getresponse()
                outcome = f"{response.status} {' '.join(response.read().decode().split())}"
                is_open = not response.will_close
            except (OSError, http.client.HTTPException) as error:
                outcome, is_open = f"error {error!r}", False
            print(f"{began:.3f} {time.time():.3f} {order} {outcome}", flush=True)
            time.sleep(PAUSE_SECONDS)
            if not is_open:
                break
        connection.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
