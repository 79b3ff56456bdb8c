/* The program's part in connections that the proxy serves: it holds their SYNs while mode Auto is undecided, samples them to find a
 * firewall (as firewall.h does with the first packets of flows), and reports the segments that a lost node has left behind. */
#pragma once
#include "second_chance.h"

/* The kind of a key in `listeners` that stands for a TCP listener whose mode is undecided (src/engine/auto/waiting.rs). */
enum { UNDECIDED_KEY = 0xfe };

/* A listener has at most one sample in this time, which is also how long its client has to answer. */
#define SYN_SAMPLE_NS 500000000ULL

struct syn_sample {
	u64 taken, client;
};

/* By a hash of the listener's address and port (src/engine/syn_samples.rs). */
struct syn_sample syn_samples[256] SECTION(".data.syns");

/* The hash changes every 17 s, so that a busy listener does not hide another for longer. */
INLINE struct syn_sample *sample_of(const struct tuple *tuple)
{
	u64 index = (swap32(tuple->destination.word[3]) * 0x9e3779b1 + tuple->destination_port) * (0x85ebca6b + (u32)(config.lease_until >> 34) * 0x2545f492) >> 24;
	opaque(index);
	return &syn_samples[index & 255];
}

INLINE u64 client_of(const struct tuple *tuple)
{
	return (u64)tuple->source.word[3] << 32 | *(const u32 *)&tuple->source_port;
}

/* Any segment that follows a sampled SYN shows that the host has answered it. */
GLOBAL int follow_sample(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	struct syn_sample *sample = sample_of(&s->packet.tuple);
	if (sample->client != client_of(&s->packet.tuple))
		return 0;
	sample->client = 0;
	return report(skb, EVENT_SYN_ANSWERED, 0);
}

GLOBAL int sample_syn(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	volatile u64 now = coarse_now_ns();
	struct syn_sample *sample = sample_of(&s->packet.tuple);
	if (now < sample->taken + SYN_SAMPLE_NS)
		return 0;
	sample->taken = now;
	sample->client = client_of(&s->packet.tuple);
	return report(skb, EVENT_SYN, 0);
}

/* Passes the SYN in `scratch.packet` to user space if its listener is undecided. That repeats it later, with the same options but
 * without data. Returns whether it did. */
GLOBAL int hold_undecided(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	struct packet *p = &s->packet;
	s->key = (struct key){ .address = p->tuple.destination, .port = p->tuple.destination_port, .kind = UNDECIDED_KEY };
	if (!map_lookup(&listeners, &s->key) || socket_state(skb) == BPF_TCP_NEW_SYN_RECV || read_options(skb))
		return 0;
	__builtin_memcpy(s->event.quote, &s->options, sizeof(s->options));
	p->payload = 0;
	report(skb, EVENT_UNDECIDED, 0);
	return 1;
}

/* Returns a tc action for a SYN whose listener is not forwarded. */
GLOBAL int deliver_syn(struct __sk_buff *skb, u32 address_flags)
{
	volatile u64 flags = address_flags;
	if (flags & HAS_UNDECIDED && hold_undecided(skb))
		return drop(UNDECIDED);
	sample_syn(skb);
	return deliver(skb, flags);
}

/* Reports a segment that may be of a lost node's connection (src/engine/tickles.rs). An ACK counts only once no other node is left that
 * could have its connection. A reset is reported on each node that it passes. */
GLOBAL int report_stray(struct __sk_buff *skb, u32 may_pass_on)
{
	volatile u64 is_last = !may_pass_on;
	SCRATCH(PACKET, 0);
	u32 tcp = s->packet.tcp_flags;
	if (!(tcp & TCP_RST) && (!is_last || (tcp & (TCP_SYN | TCP_ACK)) != TCP_ACK))
		return 0;
	return has_connection(skb) ? 0 : report(skb, EVENT_STRAY, 0);
}
