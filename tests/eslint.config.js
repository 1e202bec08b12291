// Lints for the dashboard's script, the Grafana generator and the tests in JavaScript.

import js from "@eslint/js";

export default [
  { ignores: ["**/*.min.js"] },
  js.configs.recommended,
  // tsc knows the globals, and reports unknown names.
  { rules: { "no-undef": "off", eqeqeq: "error", "prefer-const": "error", "no-eval": "error" } },
];
