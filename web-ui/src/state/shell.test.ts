import { execFileSync } from "node:child_process";
import { describe, expect, it } from "vitest";
import { onObject, quoted, yamlString } from "./shell";

describe("a text in a command", () => {
  it("is one word, whoever has written it", () => {
    for (const text of ["spec.sni=a.test", "spec.sni=a';id;'", "$(id) `id` \\ \" *", "'", ""]) {
      expect(execFileSync("sh", ["-c", `printf %s ${quoted(text)}`], { encoding: "utf8" })).toBe(text);
    }
  });

  it("reaches the program as the name of one object, and has nothing that a terminal acts on", () => {
    const argumentsOf = (command: string) => execFileSync("bash", ["-c", `guideway() { printf '%s\\0' "$@"; }; ${command}`], { encoding: "utf8" }).split("\0").slice(0, -1);
    for (const name of ["web", "old;uname;true", "$(uname)", "a b", "~", "a\u0003\u001b[201~\nuname\u202e"]) {
      const command = onObject("delete", "roles", name, name);
      expect(command).toMatch(/^[ -~]*$/);
      expect(argumentsOf(command)).toEqual(["delete", "roles", name, "-n", name]);
    }
    expect(argumentsOf(onObject("delete", "roles", "--all", "shop"))).toEqual(["delete", "roles", "-n", "shop", "--", "--all"]);
  });

  it("cannot end a here-document", () => {
    expect(yamlString("a\nEOF\n\u009b")).toBe('"a\\nEOF\\n\\u009b"');
  });
});
