// Lints for the dashboard's script, the Grafana generator and the tests in JavaScript.

import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/*.min.js"] },
  js.configs.recommended,
  // tsc knows the globals, and reports unknown names.
  { rules: { "no-undef": "off", eqeqeq: "error", "prefer-const": "error", "no-eval": "error" } },
  // tsc does not check the tests. They run in Node.js, and send some of their functions to a browser.
  {
    files: ["tests/**"],
    languageOptions: { globals: { ...globals.nodeBuiltin, ...globals.browser } },
    rules: { "no-undef": "error" },
  },
];
