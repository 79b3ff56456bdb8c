// Rules for new files; scripts/lint.py at the repository's root selects them.
import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

export default defineConfig(js.configs.recommended, typescript.configs.recommended, {
  files: ["**/scripts/**"],
  languageOptions: { globals: { console: "readonly", process: "readonly", URL: "readonly" } },
});
