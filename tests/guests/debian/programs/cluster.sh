#!/bin/busybox sh
# Shows what a guest with aware = true knows about its cluster (docs/reference/aware-guests.md).
#
# usage: quorate-cluster            the state now
#        quorate-cluster watch      the same in one line, and another line whenever a node is lost or joins
#        quorate-cluster metrics    the state as Prometheus text
case ${1:-show} in
    show | watch | metrics) ;;
    *) sed -n '4,6s/^# //p' "$0" >&2 && exit 64 ;;
esac

# All ports say the same, and each takes one reader.
open_port() {
    why="this machine is not told about its cluster: set aware = true in [guest]" code=78
    for port in /sys/class/virtio-ports/*; do
        read -r name 2>/dev/null <"$port/name" || continue
        case $name in org.quorate.cluster.*) ;; *) continue ;; esac
        { command exec 3<"/dev/${port##*/}"; } 2>/dev/null && return
        why="all ports are in use: end another reader" code=75
        [ -r "/dev/${port##*/}" ] || why="cannot read /dev/${port##*/}: run this as root" code=77
    done
    echo "quorate-cluster: $why" >&2
    exit "$code"
}

metric() { # NAME TYPE HELP VALUE
    printf '# HELP quorate_cluster_%s %s\n# TYPE quorate_cluster_%s %s\nquorate_cluster_%s %s\n' "$1" "$3" "$1" "$2" "$1" "$4"
}
count() {
    IFS=,
    # shellcheck disable=SC2086 # a list
    set -- $1
    echo $#
}

open_port
while read -r line <&3 && [ "$1" = watch ]; do echo "$line"; done
for field in $line; do
    key=${field%%=*} value=${field#*=}
    case ${1:-show}:$key in
        show:lost | show:joined) ;;
        show:*) printf '%-10s %s\n' "$key" "$value" ;;
        metrics:index) metric index counter "The entry of the log that runs." "$value" ;;
        metrics:time) metric agreed_time_seconds gauge "Agreed time." "$value" ;;
        metrics:nodes) metric nodes gauge "Nodes of the cluster." "$value" ;;
        metrics:ready) metric nodes_ready gauge "Nodes that serve." "$(count "$value")" ;;
        metrics:losses) metric losses_total counter "How often a node was lost." "$value" ;;
    esac
done
