/* The probes with which user space asks the node's own firewall about a port (src/engine/auto/firewall.rs). They pass the ingress program
 * untouched, and the egress program drops whatever answers them. */
#pragma once
#include "syn_options.h"

/* Their sources, as in src/host/probe_route.rs: 192.88.99.119 and 2001:2::6777. */
#define PROBE_SOURCE_IPV4 0xc0586377u
enum { PROBE_SOURCE_FIRST_WORD = 0x20010002, PROBE_SOURCE_LAST_WORD = 0x6777 };

INLINE int is_firewall_probe(const union address *source)
{
	if (is_ipv4(source))
		return source->word[3] == swap32(PROBE_SOURCE_IPV4);
	return source->word[0] == swap32(PROBE_SOURCE_FIRST_WORD) && !(source->word[1] | source->word[2]) &&
	       source->word[3] == swap32(PROBE_SOURCE_LAST_WORD);
}

/* For an outgoing frame. */
GLOBAL int answers_firewall_probe(struct __sk_buff *skb)
{
	if (skb->protocol == swap16(ETH_P_IP))
		return (u32)load_word(skb, ETH_HLEN + 16) == PROBE_SOURCE_IPV4;
	return skb->protocol == swap16(ETH_P_IPV6) && load_word(skb, ETH_HLEN + 24) == PROBE_SOURCE_FIRST_WORD &&
	       !load_word(skb, ETH_HLEN + 28) && !load_word(skb, ETH_HLEN + 32) && load_word(skb, ETH_HLEN + 36) == PROBE_SOURCE_LAST_WORD;
}
