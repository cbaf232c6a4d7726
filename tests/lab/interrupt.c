// usage: interrupt N COMMAND...
// Kills the command before its Nth step that may leave a trace, and exits with 99 then. Otherwise it exits as the command does.
// A step changes a directory, syncs a file, starts a program, sends a request, or prints. Of a series of one kind, only two count.

#define _GNU_SOURCE
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { KILLED = 99, SERIES = 2 };

static int begins(pid_t thread, unsigned long address, const char *text) {
    long words[4];
    for (int at = 0; at < 4; at++)
        words[at] = ptrace(PTRACE_PEEKDATA, thread, address + at * sizeof(long), 0);
    return memcmp(words, text, strlen(text)) == 0;
}

static int begins_with_any(pid_t thread, unsigned long address, const char *const *texts) {
    while (*texts && !begins(thread, address, *texts))
        texts++;
    return *texts != NULL;
}

static const char *kind(pid_t thread, const struct __ptrace_syscall_info *call) {
    static const char *const reading_programs[] = {"show", "is-", "--version", "list", NULL};
    static const char *const reading_requests[] = {"status", "settings", "operators", "outline", "snapshots", NULL};
    const __uint64_t *arguments = call->entry.args;
    switch (call->entry.nr) {
#ifdef SYS_rename
    case SYS_rename:
    case SYS_link:
    case SYS_symlink:
    case SYS_renameat:
#endif
    case SYS_renameat2:
    case SYS_linkat:
    case SYS_symlinkat:
        return "naming a file";
#ifdef SYS_unlink
    case SYS_unlink:
    case SYS_rmdir:
#endif
    case SYS_unlinkat:
        return "removing a file";
#ifdef SYS_mkdir
    case SYS_mkdir:
#endif
    case SYS_mkdirat:
        return "making a directory";
    case SYS_fsync:
    case SYS_fdatasync:
    case SYS_syncfs:
        return "a sync";
    case SYS_execve: {
        long first = ptrace(PTRACE_PEEKDATA, thread, arguments[1] + sizeof(long), 0);
        return begins_with_any(thread, first, reading_programs) ? NULL : "a program";
    }
    case SYS_sendto:
        if (begins(thread, arguments[1], "{\"request\":\""))
            return begins_with_any(thread, arguments[1] + 12, reading_requests) ? NULL : "a request to the node";
        return NULL;
    case SYS_writev:
        return "a request to the store";
    case SYS_write:
        return arguments[0] == STDOUT_FILENO ? "printing" : NULL;
    default:
        return NULL;
    }
}

int main(int count, char **arguments) {
    if (count < 3)
        return 64;
    int left = atoi(arguments[1]), status, series = 0;
    const char *last = NULL;
    pid_t command = fork();
    if (command == 0) {
        ptrace(PTRACE_TRACEME, 0, 0, 0);
        execvp(arguments[2], arguments + 2);
        _exit(127);
    }
    waitpid(command, &status, 0);
    long events = PTRACE_O_TRACECLONE | PTRACE_O_TRACEVFORK | PTRACE_O_TRACEEXEC;
    ptrace(PTRACE_SETOPTIONS, command, 0, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL | events);
    ptrace(PTRACE_SYSCALL, command, 0, 0);
    for (pid_t thread; (thread = waitpid(-1, &status, __WALL)) > 0;) {
        if (!WIFSTOPPED(status)) {
            if (thread == command)
                return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
            continue;
        }
        // The steps of another program are not those of the command.
        if (status >> 16 == PTRACE_EVENT_EXEC && thread != command) {
            ptrace(PTRACE_DETACH, thread, 0, 0);
            continue;
        }
        struct __ptrace_syscall_info call;
        int signal = WSTOPSIG(status);
        if (signal == (SIGTRAP | 0x80) && ptrace(PTRACE_GET_SYSCALL_INFO, thread, sizeof call, &call) > 0 &&
            call.op == PTRACE_SYSCALL_INFO_ENTRY) {
            const char *step = kind(thread, &call);
            if (step) {
                series = step == last ? series + 1 : 1;
                last = step;
            }
            if (step && series <= SERIES && --left == 0) {
                fprintf(stderr, "killed before %s\n", step);
                kill(thread, SIGKILL);
                kill(command, SIGKILL);
                while (waitpid(-1, &status, __WALL) > 0) {}
                return KILLED;
            }
        }
        ptrace(PTRACE_SYSCALL, thread, 0, (signal & 0x7f) == SIGTRAP || signal == SIGSTOP ? 0 : signal);
    }
    return 70;
}
