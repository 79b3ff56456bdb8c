// All Bans.
import { Bans } from "../parts/bans";
import { PageHead } from "../parts/basics";

export function BansPage() {
  return (
    <>
      <PageHead
        title="Bans"
        lead="Every node refuses new sessions from a banned address."
        command="guideway get bans"
      />
      <Bans />
    </>
  );
}
