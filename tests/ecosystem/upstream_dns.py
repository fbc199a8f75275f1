"""An upstream DNS server for addons.py: answers every query with one A record."""

import socket
import struct
import sys

HEADER = 12
# A pointer to the question's name, type A, class IN, the TTL and the address.
ANSWER = struct.pack("!HHHIH", 0xC000 | HEADER, 1, 1, 300, 4) + socket.inet_aton("192.0.2.1")

with socket.socket(type=socket.SOCK_DGRAM) as server:
    host, port = sys.argv[1].split(":")
    server.bind((host, int(port)))
    while True:
        query, client = server.recvfrom(4096)
        question = query[HEADER : query.index(0, HEADER) + 5]
        server.sendto(query[:2] + struct.pack("!5H", 0x8180, 1, 1, 0, 0) + question + ANSWER, client)
