// Opens a dialog on the servers of a Backend. If that is a part, the dialog changes its service.
import { type ReactNode, useState } from "react";
import { resources } from "../api/resources";
import type { Backend, ExposedService } from "../api/types";
import { ownerOf, useMayChange } from "../state/owner";
import type { ServerSource } from "../state/servers";
import { OpenedService } from "./opened-service";

export interface ServersDialogProps {
  title: string;
  /** As it was when the dialog opened, so that a concurrent change is a conflict. */
  source: ServerSource;
  onRebase?: (current: ExposedService) => void;
  onClose: () => void;
}

interface Props {
  backend: Backend;
  text: string;
  /** The button's accessible name, if its text is ambiguous. */
  label?: string;
  title: string;
  /** Hides the button, but leaves an open dialog. */
  hidden?: boolean;
  children: (props: ServersDialogProps) => ReactNode;
}

export function ServersButton({ backend, text, label, title, hidden = false, children }: Props) {
  const [opened, setOpened] = useState<Backend>();
  if (!useMayChange(resources.backend, backend)) return null;
  const owner = opened && ownerOf(opened);
  const onClose = () => setOpened(undefined);
  return (
    <>
      {!hidden && (
        <button type="button" className="button tiny" onClick={() => setOpened(backend)} aria-label={label}>
          {text}
        </button>
      )}
      {opened && !owner && children({ title, source: opened, onClose })}
      {owner && (
        <OpenedService service={owner} title={title} onClose={onClose}>
          {(source, onRebase) => children({ title, source, onRebase, onClose })}
        </OpenedService>
      )}
    </>
  );
}
