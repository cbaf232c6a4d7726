"""Runs a server's usual load generator, and prints the answered requests, those of a second, and their 99th percentile in ms.

usage: clients.py WORK LOAD ADDRESS CONNECTIONS SECONDS PER_S
WORK is the script of tests/guests/debian/serving. PER_S is the result of an earlier run, or 0.
An empty line comes first, and another one when a client has logged in on all connections: the measured time begins at the last one.
"""

import re
import smtplib
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

work, load, address = sys.argv[1:4]
connections, seconds, expected_per_s = map(int, sys.argv[4:])
TIMEOUT_S = seconds + 120
# A slow host needs half a minute for 32 logins to Samba, and smbclient's -t holds only after the login.
LOGINS_AT_ONCE = 4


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
    """redis-benchmark has no time limit, and that of pgbench includes its logins. So each connection gets a number of requests."""
    return send(max(few, int((expected_per_s or send(few)[1]) * seconds / connections)))


def pgbench(count):
    run(f"until pg_isready -h {address} -U postgres; do sleep 0.1; done")
    line = f"pgbench -h {address} -U postgres -n -c {connections} -t {count} --log --log-prefix /tmp/log; cat /tmp/log*"
    said = run_after_logins(line, 5432)
    times = numbers(r"^\d+ \d+ (\d+) ", said)
    return len(times), numbers(r"^tps = (\S+)", said)[0], p99(times) / 1000


def redis(count):
    half = count // 2 * connections
    said = run(f"redis-benchmark -h {address} -c {connections} -n {half} -t set,get -r 100000 -d 100 --csv")
    rows = [[float(it.strip('"')) for it in line.split(",")[1:]] for line in said.splitlines()[1:]]
    return 2 * half, 2 / sum(1 / row[0] for row in rows), max(row[5] for row in rows)


def web(url):
    said = run(f"wrk -t 1 -c {connections} -d {seconds} --timeout 60 --latency {url}")
    assert "Non-2xx" not in said and "errors" not in said, said
    value, unit = re.search(r"^ +99% +([\d.]+)(\w+)", said, re.MULTILINE).groups()
    ms = float(value) * {"us": 0.001, "ms": 1, "s": 1000}[unit]
    return numbers(r"(\d+) requests in", said)[0], numbers(r"Requests/sec: +(\S+)", said)[0], ms


def again_and_again(clients, request):
    """Each client makes one request after the other."""

    def repeat(number, client):
        moments = [time.monotonic()]
        while moments[-1] - moments[0] < seconds:
            request(number, client)
            moments.append(time.monotonic())
        return moments

    begin()
    each = list(ThreadPoolExecutor(connections).map(repeat, range(connections), clients))
    times = [it[at] - it[at - 1] for it in each for at in range(1, len(it))]
    return len(times), len(times) / (max(map(max, each)) - min(map(min, each))), p99(times) * 1000


def postfix():
    """The server queues each message of 4 KB, and then discards it."""
    clients = [smtplib.SMTP(address, 2525, local_hostname="client", timeout=TIMEOUT_S) for _ in range(connections)]
    message = b"Subject: figures\r\n\r\n" + (b"x" * 78 + b"\r\n") * 50
    return again_and_again(clients, lambda _, client: client.sendmail("a@example.com", ["b@example.net"], message))


def samba(command):
    """Each connection copies a file of 1 MB again and again."""
    line = [work, "timeout", str(TIMEOUT_S), "stdbuf", "-oL", "smbclient", "-t", "100", "-U", "%", f"//{address}/share"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}

    def log_in(_):
        client = logouts.enter_context(subprocess.Popen(line, **pipes))
        assert "help" in (said := client.stdout.readline()), said
        return client

    def copy(number, client):
        print(command.format(number), file=client.stdin, flush=True)
        assert "average" in (said := client.stdout.readline()), said

    with ThreadPoolExecutor(LOGINS_AT_ONCE) as pool:
        clients = list(pool.map(log_in, range(connections)))
    return again_and_again(clients, copy)


def mariadb():
    said = run(f"sysbench --mysql-host={address} --threads={connections} --time={seconds} --percentile=99 oltp_read_only run")
    return [numbers(it, said)[0] for it in (r"transactions: +(\d+)", r"transactions:.*\((\S+)", r"99th percentile: +(\S+)")]


def bind():
    said = run(f"dnsperf -s {address} -d /srv/queries -c {connections} -q {connections} -l {seconds} -v")
    times = numbers(r"^> NOERROR .* (\S+)$", said)
    return len(times), numbers(r"Queries per second: +(\S+)", said)[0], p99(times) * 1000


LOADS = {
    "pgbench": lambda: by_count(pgbench, 4),
    "redis": lambda: by_count(redis, 100),
    "nginx": lambda: web(f"https://{address}/page"),
    "samba_in": lambda: samba("put /srv/share/file copy{}"),
    "samba_out": lambda: samba("get file /dev/null"),
    "mariadb": mariadb,
    "bind": bind,
    "apache": lambda: web(f"http://{address}/table.php"),
    "postfix": postfix,
}
with ExitStack() as logouts:
    begin()
    print(*LOADS[load](), flush=True)
