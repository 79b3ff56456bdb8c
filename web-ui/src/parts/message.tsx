// A message of the server, with links in place of commands.
import { Fragment } from "react";
import { pieces } from "../state/message-links";

/** `route` narrows the linked pages to that `namespace/name`. */
export function Message({ text = "", route }: { text: string | undefined; route?: string | undefined }) {
  return pieces(text, route).map((piece, index) => (
    <Fragment key={index}>
      {"code" in piece ? (
        <code>{piece.code}</code>
      ) : "href" in piece ? (
        <a className="inline" href={piece.href}>
          {piece.text}
        </a>
      ) : (
        piece.text
      )}
    </Fragment>
  ));
}
