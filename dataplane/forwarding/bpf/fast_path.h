/* The fast path: data and acknowledgements of established flows, and traffic that is not Guideway's.
 *
 * It takes only packets that change no state but counters, sequence numbers and whose turn it is, and decides that before it writes
 * anything. For those it must do exactly what `classify` does (dataplane/forwarding/tests/fast_path.rs). Everything is inlined and kept in the
 * scratch area, because each store to the stack costs a speculation barrier. */
#pragma once
#include "local.h"

/* The program outlives a crashed process, so that the host's stack resets nothing while the addresses expire. After this long it
 * passes everything. */
#define ABANDONED_NS 10000000000ULL

/* The result for a packet that `classify` must handle. */
enum { SLOW_PATH = -4 };

/* The part of the transport header that is loaded, which includes TCP's flags. */
enum { TRANSPORT_PREFIX = 16 };

#define IP_HEADER(is_ipv6) ((is_ipv6) ? 40 : 20)
#define PROTOCOL(s, is_ipv6) (s)->buffer.bytes[(is_ipv6) ? 6 : 9]
#define TTL(s, is_ipv6) (s)->buffer.bytes[(is_ipv6) ? 7 : 8]

/* A CPU's copy of an entry of `hops`. */
struct cached_hop {
	union address endpoint;
	u64 version;
	struct hop hop;
};

MAP(cached_hops, MAP_PERCPU_ARRAY, u32, struct cached_hop, 256, 0);
/* User space raises it after changing or removing entries of `hops`. */
u64 hops_version SECTION(".data.hops");

/* Copies the headers into `scratch.buffer`. Returns 0 for a fragment, for IP options or extension headers, and for other protocols than TCP
 * and UDP. The packet is only read directly: if the program wrote that way, the kernel would copy every cloned packet before running it. */
INLINE int load_plain_headers(const struct __sk_buff *skb, struct scratch *s, const int is_ipv6)
{
	const u32 length = IP_HEADER(is_ipv6) + TRANSPORT_PREFIX;
	const u8 *frame = (const u8 *)(u64)skb->data;
	if (frame + ETH_HLEN + length > (const u8 *)(u64)skb->data_end)
		return 0;
#pragma unroll
	for (u32 word = 0; word < length / 4; word++)
		s->buffer.words[word] = ((const u32 *)(frame + ETH_HLEN))[word];
	if (is_ipv6 ? s->buffer.bytes[0] >> 4 != 6 : s->buffer.bytes[0] != 0x45 || s->buffer.shorts[3] & swap16(0x3fff))
		return 0;
	return PROTOCOL(s, is_ipv6) == TCP || PROTOCOL(s, is_ipv6) == UDP;
}

/* Whether the packet is certainly not Guideway's, judged by the last byte of its addresses. */
INLINE int is_other_traffic(const struct scratch *s, const int is_ipv6)
{
	u8 source = s->buffer.bytes[is_ipv6 ? 23 : 15], destination = s->buffer.bytes[IP_HEADER(is_ipv6) - 1];
	if (flow_destinations[destination] | config.address_filter[destination] | (config.flags & HAS_RETURN_PATHS))
		return 0;
	if (s->buffer.shorts[IP_HEADER(is_ipv6) / 2 + 1] == config.port)
		return 0;
	/* See `is_from_peer` and `is_local_martian`. */
	return !config.address_filter[source];
}

/* Sets the tuple and the length of `scratch.packet`, and returns its flow. */
INLINE struct flow *find_flow(const struct __sk_buff *skb, struct scratch *s, const int is_ipv6)
{
	struct packet *p = &s->packet;
	if (is_ipv6) {
		p->tuple.source = *(const union address *)&s->buffer.words[2];
		p->tuple.destination = *(const union address *)&s->buffer.words[6];
		reload();
		if (is_ipv4(&p->tuple.destination))
			return nullptr;
		p->length = ip_length(skb, swap16(s->buffer.shorts[2]), 40);
	} else {
		p->tuple.source.half[0] = p->tuple.destination.half[0] = 0;
		p->tuple.source.half[1] = (u64)s->buffer.words[3] << 32 | swap32(0xffff);
		p->tuple.destination.half[1] = (u64)s->buffer.words[4] << 32 | swap32(0xffff);
		p->length = ip_length(skb, swap16(s->buffer.shorts[1]), 0);
	}
	*(u64 *)&p->tuple.source_port = (u64)PROTOCOL(s, is_ipv6) << 32 | s->buffer.words[IP_HEADER(is_ipv6) / 4];
	return lookup(&config, s, &p->tuple);
}

/* Sets `scratch.now`. The coarse clock moves only with the tick, which the kernel reads without a call. */
INLINE void read_clock(struct scratch *s)
{
	u64 tick = jiffies();
	if (s->tick != tick) {
		s->tick = tick;
		s->now = coarse_now_ns();
	}
}

/* Whether the packet is a valid datagram, or a segment that opens and ends nothing and leaves no gap. Sets its payload and numbers. */
INLINE int is_plain_data(const struct __sk_buff *skb, struct scratch *s, const struct flow *f, const u32 direction, const int is_ipv6)
{
	struct packet *p = &s->packet;
	const u32 l4 = IP_HEADER(is_ipv6), current = (KNOWN | SEEN) << direction;
	if (ETH_HLEN + p->length > skb->len || p->length < l4)
		return 0;
	u32 segment = p->length - l4;
	if (p->tuple.protocol == UDP) {
		u32 length = swap16(s->buffer.shorts[l4 / 2 + 2]);
		p->payload = segment - 8;
		return length >= 8 && length <= segment && !(f->flags & (REFUSED | CLOSED | ABORTED | HALF_OPEN));
	}
	u32 header = (s->buffer.bytes[l4 + 12] >> 4) * 4;
	if (header < TCP_HEADER || header > segment || (s->buffer.bytes[l4 + 13] & (TCP_FIN | TCP_SYN | TCP_RST | TCP_ACK)) != TCP_ACK)
		return 0;
	if ((f->flags & (current | HALF_OPEN | ABORTED | STRAY_SYN)) != current)
		return 0;
	p->payload = segment - header;
	p->sequence = swap32(s->buffer.words[l4 / 4 + 1]);
	p->ack = swap32(s->buffer.words[l4 / 4 + 2]);
	reload();
	if (p->payload && needs_timing(p, f, direction))
		return 0;
	if (direction == FROM_ENDPOINT) {
		/* See `close_gap`. */
		if (f->flags & GAP && (f->flags & FIN << FROM_CLIENT || (s32)(p->ack - f->sequence[FROM_CLIENT]) > 0))
			return 0;
		return is_near(p->sequence + p->payload, f->sequence[FROM_ENDPOINT]);
	}
	u32 behind = f->sequence[FROM_CLIENT] - p->sequence;
	return !behind || (behind <= SEQUENCE_WINDOW && is_near(p->ack, f->ack));
}

/* `hop_to_endpoint` after a miss, which also fills the cache entry `scratch.array_key`. */
GLOBAL int cache_hop(u32 slot)
{
	SCRATCH(PACKET, 0);
	struct cached_hop *cached = map_lookup(&cached_hops, &s->array_key);
	if (!cached)
		return 0;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	cached->endpoint = f->mapping.reply.source;
	cached->version = hops_version;
	cached->hop.ifindex = 0;
	const struct hop *hop = map_lookup(&hops, &cached->endpoint);
	if (!hop || hop->ifindex == LOOPBACK)
		return 0;
	cached->hop = *hop;
	s->hop = cached->hop;
	return 1;
}

/* Sets `scratch.hop` for a client's packet. Returns 0 unless it leaves through an Ethernet interface. */
INLINE int hop_to_endpoint(struct scratch *s, const struct flow *f)
{
	s->array_key = f->mapping.reply.source.word[3] * 0x9e3779b1 >> 24;
	const struct cached_hop *cached = map_lookup(&cached_hops, &s->array_key);
	if (!cached)
		return 0;
	if (!cached->hop.ifindex || cached->version != hops_version || !same_address(&cached->endpoint, &f->mapping.reply.source))
		return cache_hop(s->slot >> 1);
	s->hop = cached->hop;
	return 1;
}

/* Sets the interface of `scratch.hop` for a reply, and returns it. */
INLINE u32 hop_to_client(struct scratch *s, const struct flow *f, const int is_ipv6)
{
	s->hop.ifindex = f->ifindex;
	if (s->hop.ifindex && config.flags & HAS_ROUTES && s->hop.ifindex != config.default_ifindex[is_ipv6]) {
		s->packet.is_ipv6 = is_ipv6;
		s->translated.destination = f->mapping.client.source;
		s->hop.ifindex = reply_interface(s->hop.ifindex);
	}
	return s->hop.ifindex;
}

INLINE void count_data(const struct __sk_buff *skb, const struct scratch *s, struct flow *f, const u32 direction)
{
	const struct packet *p = &s->packet;
	u32 bytes = p->payload;
	if (p->tuple.protocol == TCP) {
		if (direction == FROM_CLIENT && !(f->flags & FIN << FROM_CLIENT && f->mapping.mode == MODE_NAT))
			f->ack = p->ack;
		bytes = advance(f, direction, p->sequence + p->payload, 0);
		if (direction == FROM_CLIENT && bytes)
			continue_request(f, s->now);
	}
	if (bytes)
		__sync_fetch_and_add(&f->bytes[direction], bytes);
	__sync_fetch_and_add(&f->packets[direction], skb->gso_segs ?: 1);
	if (note_activity(skb, f, direction, s->now))
		mark_dirty(s->slot >> 1);
}

/* Turns the headers in `scratch.buffer` into those of an answer to `other`, and stores them. Returns 0 on success. */
INLINE long translate_plain(struct __sk_buff *skb, struct scratch *s, const struct tuple *other, u16 id_offset, const int is_ipv6)
{
	const struct tuple *from = &s->packet.tuple;
	const u32 l4 = IP_HEADER(is_ipv6);
	u32 *words = s->buffer.words;
	u16 *shorts = s->buffer.shorts;
	if (is_ipv6) {
		s->difference = fold(address_difference(&from->source, &other->destination) + address_difference(&from->destination, &other->source));
		TTL(s, is_ipv6)--;
		*(union address *)&words[2] = other->destination;
		*(union address *)&words[6] = other->source;
	} else {
		s->difference = fold((u64)~words[3] + ~words[4] + other->destination.word[3] + other->source.word[3]);
		u64 sum = (u64)(u16)~shorts[5] + (u16)~swap16(0x0100) + s->difference;
		/* As in `translate_fragment_id`. */
		if (!(shorts[3] & swap16(0x4000))) {
			sum += (u16)~shorts[2];
			shorts[2] = swap16(swap16(shorts[2]) + id_offset);
			sum += shorts[2];
		}
		TTL(s, is_ipv6)--;
		shorts[5] = ~fold(sum);
		words[3] = other->destination.word[3];
		words[4] = other->source.word[3];
	}
	words[l4 / 4] = other->destination_port | (u32)other->source_port << 16;
	if (store_bytes(skb, ETH_HLEN + 4, &words[1], l4, 0))
		return 1;
	if (from->protocol == TCP)
		return update_checksum(skb, s, TCP, ETH_HLEN + l4, s->difference, &words[l4 / 4]);
	return update_checksum(skb, s, UDP, ETH_HLEN + l4, s->difference, &words[l4 / 4]);
}

/* `direction` and `is_ipv6` must be constants. */
INLINE int forward_data(struct __sk_buff *skb, struct scratch *s, struct flow *f, const u32 direction, const int is_ipv6)
{
	if (direction == FROM_ENDPOINT && f->flags & SLOW_REPLIES)
		return SLOW_PATH;
	if (!is_plain_data(skb, s, f, direction, is_ipv6) || wire_length(skb, &s->packet) > config.min_mtu)
		return SLOW_PATH;
	reload();
	if (!(direction == FROM_CLIENT ? hop_to_endpoint(s, f) : hop_to_client(s, f, is_ipv6)))
		return SLOW_PATH;
	if (direction == FROM_CLIENT && lacks_lease(s, &f->mapping))
		return SLOW_PATH;
	read_clock(s);
	if (s->now > config.lease_until + ABANDONED_NS)
		return SLOW_PATH;
	if (s->packet.tuple.protocol == TCP && !take_turn(&s->packet, f, direction))
		return TC_ACT_SHOT;
	count_data(skb, s, f, direction);
	const struct tuple *other = direction == FROM_CLIENT ? &f->mapping.reply : &f->mapping.client;
	if (f->mapping.mode == MODE_NAT && translate_plain(skb, s, other, f->mapping.id, is_ipv6))
		return drop(MALFORMED);
	if (direction == FROM_CLIENT)
		return redirect_neigh(s->hop.ifindex, &s->hop.next, sizeof(s->hop.next), 0);
	return redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
}

INLINE int fast_path(struct __sk_buff *skb, const int is_ipv6)
{
	SCRATCH(PACKET, SLOW_PATH);
	if (!load_plain_headers(skb, s, is_ipv6))
		return SLOW_PATH;
	if (is_other_traffic(s, is_ipv6))
		return TC_ACT_UNSPEC;
	reload();
	opaque(s);
	struct flow *f = find_flow(skb, s, is_ipv6);
	if (!f)
		return SLOW_PATH;
	reload();
	opaque(f);
	if (cookie_flags(&f->mapping) || skb->vlan_present || TTL(s, is_ipv6) <= 1 || !is_assured(f))
		return SLOW_PATH;
	reload();
	return s->slot & 1 ? forward_data(skb, s, f, FROM_ENDPOINT, is_ipv6) : forward_data(skb, s, f, FROM_CLIENT, is_ipv6);
}

/* Each returns a tc action, or SLOW_PATH. */
GLOBAL int fast_path_ipv4(struct __sk_buff *skb)
{
	return fast_path(skb, 0);
}

GLOBAL int fast_path_ipv6(struct __sk_buff *skb)
{
	return fast_path(skb, 1);
}
