// A list with a search box and pages.
import { type ReactNode, useState } from "react";
import { count } from "../state/format";
import { pageOf, searched } from "../state/listing";
import { replaceQuery, usePlace } from "../state/route";
import { Empty } from "./basics";

const PAGE_SIZE = 25;

interface ListingProps<T> {
  items: T[];
  /** The items' name in the plural. */
  what: string;
  /** The searchable text of an item. Omitted where the page has its own filter. */
  text?: (item: T) => string;
  /** Whether an item matches a word that its text lacks. */
  covers?: (item: T, word: string) => boolean;
  size?: number;
  /** A page's main list keeps its search and page in the URL. Other lists show their controls only if they exceed one page. */
  main?: boolean;
  children: (items: T[]) => ReactNode;
}

export function Listing<T>({ items, what, text, covers, size = PAGE_SIZE, main = false, children }: ListingProps<T>) {
  const { query } = usePlace();
  const [local, setLocal] = useState({ search: "", page: 1 });
  const wanted = main ? { search: query.get("search") ?? "", page: Number(query.get("page")) } : local;
  const show = (search: string, page: number) =>
    main ? replaceQuery({ search, page: page > 1 ? String(page) : undefined }) : setLocal({ search, page });
  const {
    items: shown,
    page,
    pages,
    matches,
  } = pageOf(text ? searched(items, wanted.search, text, covers) : items, wanted.page, size);
  const hasSearch = text && (main || items.length > size || wanted.search !== "");
  return (
    <>
      {(hasSearch || pages > 1) && (
        <div className="listing-bar">
          {hasSearch && (
            <input
              className="input"
              type="search"
              aria-label={`Search ${what}`}
              placeholder={`Search ${what}`}
              value={wanted.search}
              onChange={(event) => show(event.target.value, 1)}
            />
          )}
          {pages > 1 && (
            <div className="row" role="group" aria-label={`Pages of ${what}`}>
              <span className="small quiet">
                {count((page - 1) * size + 1)}–{count((page - 1) * size + shown.length)} of {count(matches)}
              </span>
              <button
                type="button"
                className="button"
                disabled={page === 1}
                onClick={() => show(wanted.search, page - 1)}
              >
                Previous
              </button>
              <button
                type="button"
                className="button"
                disabled={page === pages}
                onClick={() => show(wanted.search, page + 1)}
              >
                Next
              </button>
            </div>
          )}
        </div>
      )}
      {matches === 0 && items.length > 0 ? <Empty title={`No matching ${what}`} /> : children(shown)}
    </>
  );
}
