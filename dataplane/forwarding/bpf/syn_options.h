/* The egress program. A handover needs client and endpoint to agree on timestamps and SACK, and no socket option keeps Linux from
 * offering them. So the proxy asks through its socket's priority that they be removed from the SYN (dataplane/src/io/sockets/repair.rs).
 * A priority, unlike a mark, is not rewritten by firewalls and selects no routing table.
 *
 * It may run inside the ingress program's `clone_redirect`, so it leaves the scratch area alone. */
#pragma once
#include "segments.h"

enum { OMIT_OPTIONS = 0x67770000, OMIT_TIMESTAMPS = 0x10, OMIT_SACK = 0x20 };

/* Linux writes the MSS, and then one of these words. The two timestamps follow it. */
enum { SACK_AND_TIMESTAMPS = 0x0402080a, ONLY_TIMESTAMPS = 0x0101080a, ONLY_SACK = 0x01010402 };

/* Returns the word at an offset in host byte order, or 0. */
GLOBAL int load_word(struct __sk_buff *skb, u32 offset)
{
	u64 word = 0;
	load_bytes(skb, offset, &word, 4);
	return swap32(word);
}

GLOBAL int replace_tcp_word(struct __sk_buff *skb, u32 tcp, u32 offset, u32 value)
{
	u64 old = swap32(load_word(skb, tcp + offset)), word = swap32(value);
	opaque(old);
	return store_bytes(skb, tcp + offset, &word, 4, 0) || l4_csum_replace(skb, tcp + TCP_CHECKSUM, old, word, 4);
}

/* The offset of the TCP header of a SYN without IP options, or 0. */
GLOBAL int find_syn(struct __sk_buff *skb)
{
	u32 tcp = 0;
	if (skb->protocol == swap16(ETH_P_IPV6) && (load_word(skb, ETH_HLEN + 4) >> 8 & 0xff) == TCP)
		tcp = ETH_HLEN + 40;
	else if (skb->protocol == swap16(ETH_P_IP) && load_word(skb, ETH_HLEN) >> 24 == 0x45 && (load_word(skb, ETH_HLEN + 8) >> 16 & 0xff) == TCP)
		tcp = ETH_HLEN + 20;
	return tcp && (load_word(skb, tcp + 12) >> 16 & (TCP_SYN | TCP_ACK)) == TCP_SYN ? tcp : 0;
}

GLOBAL int omit_options(struct __sk_buff *skb, u32 omitted)
{
	u32 tcp = find_syn(skb), first = TCP_HEADER + 4;
	if (!tcp)
		return 0;
	u32 word = load_word(skb, tcp + first);
	if (omitted & OMIT_SACK && (word == SACK_AND_TIMESTAMPS || word == ONLY_SACK))
		word = word == ONLY_SACK ? NOPS : ONLY_TIMESTAMPS;
	if (omitted & OMIT_TIMESTAMPS && (word == SACK_AND_TIMESTAMPS || word == ONLY_TIMESTAMPS)) {
		word = word == ONLY_TIMESTAMPS ? NOPS : ONLY_SACK;
		replace_tcp_word(skb, tcp, first + 4, NOPS);
		replace_tcp_word(skb, tcp, first + 8, NOPS);
	}
	return replace_tcp_word(skb, tcp, first, word);
}

INLINE void omit_requested_options(struct __sk_buff *skb)
{
	u32 priority = skb->priority;
	if ((priority & ~(OMIT_TIMESTAMPS | OMIT_SACK)) != OMIT_OPTIONS)
		return;
	skb->priority = 0;
	omit_options(skb, priority);
}
