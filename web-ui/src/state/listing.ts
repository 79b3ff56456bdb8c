// Searches a list and cuts it into pages.

export interface ListPage<T> {
  items: T[];
  /** Counted from 1, and within range even if the list has shrunk. */
  page: number;
  pages: number;
  /** Items that match the search, on all pages. */
  matches: number;
}

/** Keeps the items whose text has every word of `search`, in any case, or that match it in another way. */
export function searched<T>(
  items: T[],
  search: string,
  textOf: (item: T) => string,
  matches?: (item: T, word: string) => boolean,
): T[] {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return items;
  return items.filter((item) => {
    const text = textOf(item).toLowerCase();
    return words.every((word) => text.includes(word) || matches?.(item, word));
  });
}

export function pageOf<T>(items: T[], wanted: number, size: number): ListPage<T> {
  const pages = Math.max(1, Math.ceil(items.length / size));
  const page = Math.min(pages, Math.max(1, Math.floor(wanted) || 1));
  return { items: items.slice((page - 1) * size, page * size), page, pages, matches: items.length };
}
