"""Traffic that tests and benchmarks start in the running guest. Servers detach once they listen, and end after LIFETIME_S.

usage: traffic.py ask ADDRESS PORT COUNT     sends COUNT datagrams, each from a new socket; prints how many got no answer
       traffic.py stream PORT                sends a numbered datagram every 20 ms to the first client that writes to PORT
       traffic.py echo PORT                  echoes one TCP connection
       traffic.py mirror PROTOCOL...         sends packets of these IP protocols back
       traffic.py connect ADDRESS PORT       prints the peer's first line, or the name of the error
"""

import errno
import itertools
import os
import select
import signal
import socket
import sys
import time

LIFETIME_S = 600
# Much longer than a trip through the log on a busy host.
PATIENCE_S = 5
QUESTIONS_AT_ONCE = 20


def detach():
    if os.fork():
        os._exit(0)
    os.setsid()
    nowhere = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(nowhere, descriptor)
    signal.alarm(LIFETIME_S)


def ask(address, port, count):
    lost = 0
    for first in range(0, int(count), QUESTIONS_AT_ONCE):
        waiting = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(min(QUESTIONS_AT_ONCE, int(count) - first))]
        for question in waiting:
            question.sendto(b"?", (address, int(port)))
        while waiting and (answered := select.select(waiting, [], [], PATIENCE_S)[0]):
            waiting = [question for question in waiting if question not in answered]
        lost += len(waiting)
    print(lost)


def stream(port):
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", int(port)))
    detach()
    _, subscriber = server.recvfrom(1)
    for number in itertools.count():
        server.sendto(number.to_bytes(4, "big") + bytes(168), subscriber)
        time.sleep(0.02)


def echo(port):
    server = socket.create_server(("", int(port)))
    detach()
    client, _ = server.accept()
    while data := client.recv(4096):
        client.sendall(data)


def mirror(*protocols):
    servers = [socket.socket(type=socket.SOCK_RAW, proto=int(protocol)) for protocol in protocols]
    detach()
    while True:
        for server in select.select(servers, [], [])[0]:
            packet, sender = server.recvfrom(65535)
            server.sendto(packet[(packet[0] & 15) * 4 :], sender)


def connect(address, port):
    try:
        print(socket.create_connection((address, int(port)), 4 * PATIENCE_S).makefile().readline().strip())
    except OSError as error:
        print(errno.errorcode.get(error.errno, "timeout"))


{command.__name__: command for command in (ask, stream, echo, mirror, connect)}[sys.argv[1]](*sys.argv[2:])
