// The rules of ESLint for scripts/lint. The packages are in build/linters, not beside this file.
import { createRequire } from "node:module";

const load = createRequire(new URL("../../build/linters/", import.meta.url));
const globals = load("globals");

export default load("eslint/config").defineConfig(
  load("@eslint/js").configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
  {
    files: ["**/*.ts", "**/*.mts"],
    extends: load("typescript-eslint").configs.recommended,
  },
);
