// Whether a CIDR holds an address.

/** Zeros and ones; undefined if the text is no IP address. */
function bitsOf(text: string): string | undefined {
  const digits = (parts: string[], radix: number, width: number) =>
    parts.map((part) => parseInt(part, radix).toString(2).padStart(width, "0")).join("");
  if (/^(\d{1,3}\.){3}\d{1,3}$/.test(text)) return digits(text.split("."), 10, 8);
  // The URL parser writes an IPv6 address in groups of hexadecimal digits.
  const canonical = URL.canParse(`http://[${text}]`) ? new URL(`http://[${text}]`).hostname.slice(1, -1) : undefined;
  const [head, tail = ""] = canonical?.split("::").map((half) => digits(half.split(":").filter(Boolean), 16, 16)) ?? [];
  return head?.padEnd(128 - tail.length, "0").concat(tail);
}

export function holds(cidr: string, address: string): boolean {
  const [network = "", length = 128] = cidr.split("/");
  const [own, other] = [bitsOf(network), bitsOf(address)];
  return own !== undefined && own.length === other?.length && other.startsWith(own.slice(0, Number(length)));
}
