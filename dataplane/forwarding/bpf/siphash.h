/* SipHash-2-4 (Aumasson and Bernstein, 2012), for flow keys and for authenticating replication records. */
#pragma once
#include "kernel.h"

struct siphash {
	u64 v0, v1, v2, v3;
};

INLINE u64 rotate(u64 value, int bits)
{
	return value << bits | value >> (64 - bits);
}

INLINE void sip_round(struct siphash *h)
{
	h->v0 += h->v1;
	h->v2 += h->v3;
	h->v1 = rotate(h->v1, 13) ^ h->v0;
	h->v3 = rotate(h->v3, 16) ^ h->v2;
	h->v0 = rotate(h->v0, 32) + h->v3;
	h->v2 += h->v1;
	h->v1 = rotate(h->v1, 17) ^ h->v2;
	h->v3 = rotate(h->v3, 21) ^ h->v0;
	h->v2 = rotate(h->v2, 32);
}

INLINE struct siphash sip_start(u64 k0, u64 k1)
{
	return (struct siphash){ k0 ^ 0x736f6d6570736575, k1 ^ 0x646f72616e646f6d, k0 ^ 0x6c7967656e657261, k1 ^ 0x7465646279746573 };
}

INLINE void sip_add(struct siphash *h, u64 word)
{
	h->v3 ^= word;
	sip_round(h);
	sip_round(h);
	h->v0 ^= word;
}

/* `tail` holds the last `length % 8` bytes of the message. */
INLINE u64 sip_finish(struct siphash *h, u64 tail, u64 length)
{
	sip_add(h, tail | length << 56);
	h->v2 ^= 0xff;
#pragma unroll
	for (int round = 0; round < 4; round++)
		sip_round(h);
	return h->v0 ^ h->v1 ^ h->v2 ^ h->v3;
}
