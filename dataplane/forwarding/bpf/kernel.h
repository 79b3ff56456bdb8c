/* The parts of the kernel's BPF interface that the program uses. Declaring them here keeps the object independent of the build
 * machine's headers. No helper in this list is restricted to GPL programs. */
#pragma once

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;
typedef unsigned long long u64;
typedef int s32;
typedef long long s64;
/* In network byte order. */
typedef u16 be16;
typedef u32 be32;

#define SECTION(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline))
/* The verifier checks a global function once, instead of once for each path that leads to it. */
#define GLOBAL __attribute__((noinline))
#define swap16(value) ((u16)__builtin_bswap16(value))
#define swap32(value) ((u32)__builtin_bswap32(value))
/* Hides a value from the optimizer, which would otherwise drop a bounds check that only the verifier needs, or turn a choice between
 * values into arithmetic on pointers. docs/development/bpf.md has the verifiers' rules. */
#define opaque(value) asm volatile("" : "+r"(value))
/* Makes the compiler load values again, instead of keeping them on the stack. */
#define reload() asm volatile("" ::: "memory")

struct __sk_buff {
	u32 len, pkt_type, mark, queue_mapping, protocol, vlan_present, vlan_tci, vlan_proto, priority, ingress_ifindex, ifindex;
	u32 tc_index, cb[5], hash, tc_classid, data, data_end, unused[20];
	u32 gso_segs;
	u64 sk;
	u32 gso_size;
};

struct bpf_sock {
	u32 unused[18];
	u32 state;
};

struct bpf_redir_neigh {
	u32 family;
	be32 address[4];
};

enum { TC_ACT_UNSPEC = -1, TC_ACT_SHOT = 2, TC_ACT_REDIRECT = 7 };
enum { MAP_HASH = 1, MAP_ARRAY = 2, MAP_PROG_ARRAY = 3, MAP_PERCPU_ARRAY = 6, MAP_LRU_HASH = 9, MAP_LPM_TRIE = 11, MAP_ARRAY_OF_MAPS = 12 };
enum { MAP_RINGBUF = 27 };
enum { BPF_F_NO_PREALLOC = 1, BPF_F_MMAPABLE = 1 << 10, BPF_F_INNER_MAP = 1 << 12 };
enum { BPF_ANY = 0, BPF_NOEXIST = 1, BPF_F_INGRESS = 1, BPF_RB_NO_WAKEUP = 1 };
enum { BPF_F_PSEUDO_HDR = 1 << 4, BPF_F_MARK_MANGLED_0 = 1 << 5 };
enum { BPF_ADJ_ROOM_NET = 0, BPF_ADJ_ROOM_MAC = 1, BPF_F_ADJ_ROOM_FIXED_GSO = 1, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 = 1 << 1, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 = 1 << 2 };
enum { BPF_F_CURRENT_NETNS = -1, PACKET_HOST = 0, AF_INET = 2, AF_INET6 = 10, LOOPBACK = 1 };
enum { BPF_TCP_ESTABLISHED = 1, BPF_TCP_TIME_WAIT = 6, BPF_TCP_LISTEN = 10, BPF_TCP_NEW_SYN_RECV = 12 };
enum { ETH_HLEN = 14, ETH_P_IP = 0x0800, ETH_P_IPV6 = 0x86dd, VLAN_ID_MASK = 0xfff };
enum { ICMP = 1, TCP = 6, UDP = 17, ICMPV6 = 58 };
enum { TCP_FIN = 1, TCP_SYN = 2, TCP_RST = 4, TCP_PSH = 8, TCP_ACK = 16 };

#define HELPER(number, result, name, ...) static result (*const name)(__VA_ARGS__) = (void *)number
HELPER(1, void *, map_lookup, void *map, const void *key);
HELPER(2, long, map_update, void *map, const void *key, const void *value, u64 flags);
HELPER(3, long, map_delete, void *map, const void *key);
HELPER(5, u64, now_ns, void);
HELPER(7, u32, random_u32, void);
HELPER(9, long, store_bytes, struct __sk_buff *skb, u32 offset, const void *from, u32 length, u64 flags);
HELPER(10, long, l3_csum_replace, struct __sk_buff *skb, u32 offset, u64 from, u64 to, u64 size);
HELPER(11, long, l4_csum_replace, struct __sk_buff *skb, u32 offset, u64 from, u64 to, u64 flags);
HELPER(12, long, tail_call, struct __sk_buff *skb, void *programs, u32 index);
HELPER(13, long, clone_redirect, struct __sk_buff *skb, u32 ifindex, u64 flags);
HELPER(19, long, vlan_pop, struct __sk_buff *skb);
HELPER(23, long, redirect, u32 ifindex, u64 flags);
HELPER(26, long, load_bytes, const struct __sk_buff *skb, u32 offset, void *to, u32 length);
HELPER(28, s64, csum_diff, const void *from, u32 from_size, const void *to, u32 to_size, u32 seed);
HELPER(32, long, change_type, struct __sk_buff *skb, u32 type);
HELPER(38, long, change_tail, struct __sk_buff *skb, u32 length, u64 flags);
HELPER(40, s64, csum_update, struct __sk_buff *skb, u32 sum);
HELPER(50, long, adjust_room, struct __sk_buff *skb, s32 bytes, u32 mode, u64 flags);
HELPER(85, struct bpf_sock *, sk_lookup_udp, struct __sk_buff *skb, void *tuple, u32 size, u64 netns, u64 flags);
HELPER(86, long, sk_release, void *socket);
HELPER(99, struct bpf_sock *, skc_lookup_tcp, struct __sk_buff *skb, void *tuple, u32 size, u64 netns, u64 flags);
HELPER(118, u64, jiffies, void);
HELPER(130, long, ringbuf_output, void *ring, void *data, u64 size, u64 flags);
HELPER(134, u64, ringbuf_query, void *ring, u64 what);
HELPER(152, long, redirect_neigh, u32 ifindex, struct bpf_redir_neigh *next_hop, int size, u64 flags);
HELPER(160, u64, coarse_now_ns, void);

/* A map definition in the form that loaders read from BTF. */
#define MAP_FIELDS(kind, entries, flags) int (*type)[kind]; int (*max_entries)[entries]; int (*map_flags)[flags]
#define MAP(name, kind, key_type, value_type, entries, flags) \
	struct { MAP_FIELDS(kind, entries, flags); key_type *key; value_type *value; } name SECTION(".maps")
