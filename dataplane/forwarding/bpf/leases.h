/* Leases on the writers of Backends with singleWriter (src/engine/leases.rs). The program compares their expiry with the kernel's clock, so
 * they also end while the process is frozen or dead. */
#pragma once
#include "maps.h"

/* In `mapping.why`: the client's packets need a lease. It is replicated with the mapping. */
enum { LEASED = 0x80 };

/* The `kind` of a lease's key. A switchover holds new flows before it ends the others. */
enum { FOR_DATA, FOR_NEW_FLOWS };

/* From a writer to the expiry of its lease. Behind a port range the port is 0. The loader sets the size. */
MAP(writer_leases, MAP_HASH, struct key, u64, 1, BPF_F_NO_PREALLOC);

/* Whether the node has a lease on `scratch.writer`. */
GLOBAL int is_lease_valid(void)
{
	SCRATCH(PACKET, 0);
	const u64 *until = map_lookup(&writer_leases, &s->writer);
	if (!until) {
		s->writer.port = 0;
		until = map_lookup(&writer_leases, &s->writer);
		if (!until)
			return 0;
	}
	return coarse_now_ns() < *until;
}

INLINE int has_lease(struct scratch *s, const union address *endpoint, be16 port, u8 kind)
{
	s->writer.kind = kind;
	s->writer.address = *endpoint;
	s->writer.port = port;
	return is_lease_valid();
}

/* Whether the client's packets of a flow must be dropped. The client retransmits them. */
INLINE int lacks_lease(struct scratch *s, const struct mapping *mapping)
{
	return mapping->why & LEASED && !has_lease(s, &mapping->reply.source, mapping->reply.source_port, FOR_DATA);
}
