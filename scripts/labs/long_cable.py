#!/usr/bin/env python3
"""A cable with a delay: long_cable.py MILLISECONDS DEVICE DEVICE

Creates two TAP devices, and passes each frame to the other one after the delay. Not every kernel has netem.
"""
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

# From linux/if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x0002, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x01, 0x02
MAX_FRAME_BYTES = 70_000


def open_device(name: str) -> int:
    """With offloads, TCP hands over 64 KiB at a time, so that Python keeps up."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI | IFF_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    return device


def main(milliseconds: str, first_name: str, second_name: str) -> None:
    delay, first, second = float(milliseconds) / 1000, open_device(first_name), open_device(second_name)
    under_way: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout = max(under_way[0][0] - time.monotonic(), 0) if under_way else None
        for device in select.select([first, second], [], [], timeout)[0]:
            frame = os.read(device, MAX_FRAME_BYTES)
            under_way.append((time.monotonic() + delay, second if device == first else first, frame))
        while under_way and under_way[0][0] <= time.monotonic():
            _, device, frame = under_way.popleft()
            try:
                os.write(device, frame)
            except OSError as error:
                print(f"a frame is lost: {error}", file=sys.stderr)


if __name__ == "__main__":
    main(*sys.argv[1:])
