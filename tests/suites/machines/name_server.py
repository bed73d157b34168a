#!/usr/bin/env python3
"""The name server of the machines: `name_server.py ADDRESS ZONE SECONDS`.

ZONE has lines "ADDRESS NAME", for IPv4 and IPv6. Each answer comes after SECONDS, which is longer than an election.
Changes of ZONE take effect at the next query.
"""

import ipaddress
import socket
import struct
import sys
import threading
from pathlib import Path

# Numbers and sizes of RFC 1035 and RFC 3596.
HEADER_BYTES = 12
TYPE_OF_VERSION = {4: 1, 6: 28}
CLASS_IN = 1
REPLY_WITH_RECURSION = 0x8180
NO_SUCH_NAME = 3
POINTER_TO_QUESTION = 0xC00C


def reply_to(query, zone):
    """Raises IndexError or struct.error for a query that ends early."""
    labels = []
    at = HEADER_BYTES
    while query[at]:
        end = at + 1 + query[at]
        labels.append(query[at + 1 : end])
        at = end
    kind, _ = struct.unpack_from(">HH", query, at + 1)
    known = zone.get(b".".join(labels).lower(), [])
    found = [address.packed for address in known if TYPE_OF_VERSION[address.version] == kind]
    flags = REPLY_WITH_RECURSION | (0 if known else NO_SUCH_NAME)
    header = query[:2] + struct.pack(">HHHHH", flags, 1, len(found), 0, 0)
    records = [struct.pack(">HHHIH", POINTER_TO_QUESTION, kind, CLASS_IN, 0, len(data)) + data for data in found]
    return header + query[HEADER_BYTES : at + 5] + b"".join(records)


def read_zone(path):
    zone = {}
    for line in Path(path).read_text().splitlines():
        address, name = line.split()
        zone.setdefault(name.encode(), []).append(ipaddress.ip_address(address))
    return zone


def main():
    listen, zone_path, seconds = sys.argv[1:]
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((listen, 53))
    while True:
        query, asker = server.recvfrom(1500)
        try:
            reply = reply_to(query, read_zone(zone_path))
        except (IndexError, struct.error):
            continue
        threading.Timer(float(seconds), server.sendto, (reply, asker)).start()


if __name__ == "__main__":
    main()
