/* Receives the replication records of the other nodes. */
#pragma once
#include "path_mtu.h"

/* Each sender has its own key and numbers its records. A number is accepted once, and only above the floor: up to there the
 * user-space stream has taken over, and may have deleted the mapping. The number 0 marks a probe (src/engine/peer_probes.rs). */
INLINE int accept_record(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	if (load_bytes(skb, s->packet.l4 + 8, &s->record, sizeof(s->record)) || s->record.magic != RECORD_MAGIC)
		return TC_ACT_UNSPEC;
	const struct sender *sender = map_lookup(&senders, &s->record.node);
	/* Probes do not count as forged: a peer sends them before this node has its key. */
	if (!sender)
		return s->record.sequence ? drop(RECORDS_FORGED) : TC_ACT_SHOT;
	authenticate(sender->key[0], sender->key[1]);
	if (!s->record.sequence) {
		s->packet.ack = s->record.mapping.initial;
		if (s->hash == s->record.mac)
			report(skb, EVENT_PEER_PROBE, s->record.node);
		return TC_ACT_SHOT;
	}
	struct window *window = map_lookup(&windows, &s->record.node);
	if (!window || s->hash != s->record.mac)
		return drop(RECORDS_FORGED);
	u64 sequence = s->record.sequence, *last = &window->sequences[sequence % WINDOW], before = *last;
	if (sequence <= sender->floor || sequence <= before || __sync_val_compare_and_swap(last, before, sequence) != before)
		return drop(RECORDS_REPLAYED);
	s->mapping = s->record.mapping;
	if (s->mapping.mode == MODE_PATH_MTU) {
		store_path_mtu();
		return drop(RECORDS_ACCEPTED);
	}
	int slot = install_replica(PACKET, s->record.node, s->mapping.client.protocol == TCP ? HALF_OPEN | KNOWN : 0);
	if (count_replica(PACKET, slot))
		charge_replica();
	return drop(slot < 0 ? -slot : RECORDS_ACCEPTED);
}
