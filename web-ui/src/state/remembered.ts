// Ties what the browser remembers, such as a draft with a Secret in it, to the user who is signed in.
const OWNER = "guideway.user";
/** The one setting that belongs to the browser. */
const THEME = "guideway.theme";

/** Forgets what a user other than `user` has left, in this tab or for all. Returns whether there was such a user. */
export function forgetOthers(user?: string): boolean {
  const foreign = [sessionStorage, localStorage].filter((storage) => ![null, user].includes(storage.getItem(OWNER)));
  for (const storage of foreign) {
    for (const key of Object.keys(storage)) if (key !== THEME) storage.removeItem(key);
  }
  if (user !== undefined) for (const storage of [sessionStorage, localStorage]) storage.setItem(OWNER, user);
  return foreign.length > 0;
}
