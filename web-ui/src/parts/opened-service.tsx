// Loads the service that a dialog changes, and keeps that version while the dialog is open.
import { useQuery } from "@tanstack/react-query";
import { type ReactNode, useId, useState } from "react";
import type { ExposedService } from "../api/types";
import type { ServiceName } from "../state/owner";
import { loadService } from "../state/service-edit";
import { Fault, Loading } from "./basics";
import { Dialog } from "./dialog";

interface Props {
  service: ServiceName;
  title: string;
  onClose: () => void;
  /** The dialog. It calls `onRebase` when the user continues from a newer version. */
  children: (opened: ExposedService, onRebase: (current: ExposedService) => void) => ReactNode;
}

export function OpenedService({ service, title, onClose, children }: Props) {
  const [opened, setOpened] = useState<ExposedService>();
  const { data, error } = useQuery({
    queryKey: ["opened-service", useId(), service],
    enabled: !opened,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => loadService(service, signal),
  });
  if (opened) return children(opened, setOpened);
  if (data) setOpened(data);
  const close = (
    <button type="button" className="button" onClick={onClose}>
      Close
    </button>
  );
  return (
    <Dialog wide title={title} onClose={onClose} footer={close}>
      {error ? <Fault error={error} what="Failed to load the service." /> : <Loading what="the service" />}
    </Dialog>
  );
}
