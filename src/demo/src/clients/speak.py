"""What every client program begins with: it says what it did, one JSON object a line, {"event": ..., ...}, and ends its work
when its standard input ends: `stop` is set then.
"""

import json
import socket
import struct
import sys
import threading
import time

LOOK_EVERY_S = 0.005
SILENCE_MS_MIN = 20

stop = threading.Event()
speaking = threading.Lock()


def say(event, **details):
    line = json.dumps({"event": event, **details}) + "\n"
    with speaking:
        sys.stdout.write(line)
        sys.stdout.flush()


def watch(connection):
    """Tells of each time in which the other end acknowledged nothing, although something was under way."""
    silent_ms = 0
    while not stop.is_set():
        time.sleep(LOOK_EVERY_S)
        try:
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 64)
        except OSError:
            return  # closed
        # struct tcp_info (linux/tcp.h): tcpi_unacked, tcpi_last_data_recv, tcpi_last_ack_recv
        (unacked,), (data_ms, ack_ms) = struct.unpack_from("I", info, 24), struct.unpack_from("II", info, 52)
        now_ms = min(data_ms, ack_ms)
        if now_ms < silent_ms:
            if silent_ms >= SILENCE_MS_MIN:
                say("silent", ms=silent_ms)
            silent_ms = 0
        if unacked:
            silent_ms = now_ms


def wait_for_the_end():
    sys.stdin.read()
    stop.set()


threading.Thread(target=wait_for_the_end, daemon=True).start()
