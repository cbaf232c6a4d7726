"""Runs a server's usual load generator, and prints the answered requests, those of a second, and their 99th percentile in ms.

usage: clients.py WORK LOAD ADDRESS CONNECTIONS SECONDS PER_S
WORK is the script of tests/guests/debian/serving. PER_S is the result of an earlier run, or 0.
An empty line comes first, and another one when a client has logged in on all connections: the measured time begins at the last one.
"""

import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

work, load, address = sys.argv[1:4]
connections, seconds, expected_per_s = map(int, sys.argv[4:])
TIMEOUT_S = seconds + 120


def run(line):
    return subprocess.run([work, "sh", "-ec", line], stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_S).stdout


def begin():
    print(flush=True)


def run_after_logins(line, port):
    """For a client that logs in on all connections before its first request."""
    said = ThreadPoolExecutor(1).submit(run, line)
    sockets = ["ss", "-Htn", "state", "established", f"dport = {port}"]
    while not said.done() and subprocess.check_output(sockets).count(b"\n") < connections:
        time.sleep(0.02)
    begin()
    return said.result()


def numbers(pattern, text):
    found = [float(it) for it in re.findall(pattern, text, re.MULTILINE)]
    assert found, f"{pattern} is not in {text[-2000:]}"
    return found


def p99(times):
    return sorted(times)[(len(times) - 1) * 99 // 100]


def by_count(send, few):
    """The time limit of pgbench includes its logins. So each connection gets a number of requests."""
    return send(max(few, int((expected_per_s or send(few)[1]) * seconds / connections)))


def pgbench(count):
    run(f"until pg_isready -h {address} -U postgres; do sleep 0.1; done")
    line = f"pgbench -h {address} -U postgres -n -c {connections} -t {count} --log --log-prefix /tmp/log; cat /tmp/log*"
    said = run_after_logins(line, 5432)
    times = numbers(r"^\d+ \d+ (\d+) ", said)
    return len(times), numbers(r"^tps = (\S+)", said)[0], p99(times) / 1000


def web(url):
    said = run(f"wrk -t 1 -c {connections} -d {seconds} --timeout 60 --latency {url}")
    assert "Non-2xx" not in said and "errors" not in said, said
    value, unit = re.search(r"^ +99% +([\d.]+)(\w+)", said, re.MULTILINE).groups()
    ms = float(value) * {"us": 0.001, "ms": 1, "s": 1000}[unit]
    return numbers(r"(\d+) requests in", said)[0], numbers(r"Requests/sec: +(\S+)", said)[0], ms


LOADS = {
    "pgbench": lambda: by_count(pgbench, 4),
    "nginx": lambda: web(f"https://{address}/page"),
}
begin()
print(*LOADS[load](), flush=True)
