// Runs a program under the seccomp filters that systemd makes of SystemCallFilter and RestrictAddressFamilies.
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)
#define ALLOW(value) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1), RETURN(SECCOMP_RET_ALLOW)

static struct sock_filter families[] = {
    LOAD(nr), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, __NR_socket, 1, 0), RETURN(SECCOMP_RET_ALLOW), LOAD(args[0]),
#include "families.h"
    RETURN(SECCOMP_RET_ERRNO | EAFNOSUPPORT),
};

static struct sock_filter calls[] = {
    LOAD(nr),
#include "calls.h"
    RETURN(SECCOMP_RET_ERRNO | EPERM),
};

static int install(struct sock_filter *filter, size_t bytes) {
    struct sock_fprog program = {.len = bytes / sizeof *filter, .filter = filter};
    return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
}

int main(int count, char **arguments) {
    if (count > 1 && install(families, sizeof families) == 0 && install(calls, sizeof calls) == 0) {
        execvp(arguments[1], arguments + 1);
    }
    perror("filter");
    return 1;
}
