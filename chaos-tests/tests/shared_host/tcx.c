/* Attaches a program that returns TC_ACT_OK, as Cilium's does, ahead of all TCX programs at the ingress of an interface. Exits with 3 if
 * the kernel has no TCX. */
#include <errno.h>
#include <linux/bpf.h>
#include <net/if.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Older headers lack these. */
enum { TCX_INGRESS = 46, BEFORE = 1 << 3 };

int main(int count, char **arguments)
{
	struct bpf_insn program[] = { { .code = BPF_ALU64 | BPF_MOV | BPF_K }, { .code = BPF_JMP | BPF_EXIT } };
	static union bpf_attr load, attach;
	load.prog_type = BPF_PROG_TYPE_SCHED_CLS;
	load.insns = (unsigned long)program;
	load.insn_cnt = 2;
	load.license = (unsigned long)"Apache-2.0";
	attach.attach_bpf_fd = syscall(SYS_bpf, BPF_PROG_LOAD, &load, sizeof(load));
	attach.target_fd = if_nametoindex(arguments[count - 1]);
	attach.attach_type = TCX_INGRESS;
	attach.attach_flags = BEFORE;
	if (!syscall(SYS_bpf, BPF_PROG_ATTACH, &attach, sizeof(attach)))
		return 0;
	int code = errno == EINVAL ? 3 : 1;
	perror("BPF_PROG_ATTACH");
	return code;
}
