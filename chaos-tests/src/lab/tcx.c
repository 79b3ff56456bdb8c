/* Usage: tcx first|last|clear INTERFACE...
 *
 * Attaches a program that returns TC_ACT_OK, as Cilium's does, before or after the TCX programs at the ingress of each interface, or
 * detaches all of those. Exits with 3 if the kernel has no TCX. */
#include <errno.h>
#include <linux/bpf.h>
#include <net/if.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Older headers lack these. */
enum { TCX_INGRESS = 46, BEFORE = 1 << 3, AFTER = 1 << 4 };

static int load_program(void)
{
	struct bpf_insn program[] = { { .code = BPF_ALU64 | BPF_MOV | BPF_K }, { .code = BPF_JMP | BPF_EXIT } };
	static union bpf_attr load;
	load.prog_type = BPF_PROG_TYPE_SCHED_CLS;
	load.insns = (unsigned long)program;
	load.insn_cnt = 2;
	load.license = (unsigned long)"Apache-2.0";
	return syscall(SYS_bpf, BPF_PROG_LOAD, &load, sizeof(load));
}

/* Returns 0, or -1 with errno set. */
static int change(const char *action, const char *interface)
{
	static union bpf_attr attach;
	attach.target_fd = if_nametoindex(interface);
	attach.attach_type = TCX_INGRESS;
	if (!strcmp(action, "clear")) {
		while (!syscall(SYS_bpf, BPF_PROG_DETACH, &attach, sizeof(attach))) {}
		return errno == ENOENT ? 0 : -1;
	}
	attach.attach_bpf_fd = load_program();
	attach.attach_flags = strcmp(action, "first") ? AFTER : BEFORE;
	return syscall(SYS_bpf, BPF_PROG_ATTACH, &attach, sizeof(attach));
}

int main(int count, char **arguments)
{
	for (int index = 2; index < count; index++) {
		if (change(arguments[1], arguments[index])) {
			int code = errno == EINVAL ? 3 : 1;
			perror(arguments[index]);
			return code;
		}
	}
	return 0;
}
