/* The program's part before the proxy hands a connection over (src/engine/handover.rs). offsets.h has the part after that. */
#pragma once
#include "second_chance.h"

/* Notes the segment in `scratch.packet`, which is for a local socket. No socket option tells the peer's timestamp. */
GLOBAL int note_segment(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	if (!(s->packet.tcp_flags & TCP_ACK) || read_options(skb))
		return 0;
	struct last_segment *last = map_lookup(&last_segments, &s->packet.tuple) ?: map_lookup(&watched_sockets, &s->packet.tuple);
	if (!last) {
		__builtin_memset(s->buffer.words, 0, sizeof(*last));
		map_update(&last_segments, &s->packet.tuple, s->buffer.words, BPF_NOEXIST);
		last = map_lookup(&last_segments, &s->packet.tuple);
		if (!last)
			return 0;
	}
	last->timestamp = s->options.timestamp;
	last->ifindex = skb->ifindex;
	last->ack = s->packet.ack;
	return 0;
}

/* Whether the proxy has a connection from the source address and port that `scratch.mapping` was given. */
GLOBAL int is_source_taken(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	if (!(c->flags & HAS_HANDOVERS))
		return 0;
	s->packet.tuple = s->mapping.reply;
	int state = socket_state(skb);
	s->packet.tuple = s->mapping.client;
	__builtin_memset(s->packet.tuple.padding, 0, sizeof(s->packet.tuple.padding));
	return state && state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT;
}
