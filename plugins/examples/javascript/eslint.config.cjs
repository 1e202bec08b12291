// CommonJS, because only `require` finds the tools that `plugins/build` names in NODE_PATH.
module.exports = [
  require("@eslint/js").configs.recommended,
  { rules: { eqeqeq: "error", "prefer-const": "error" } },
];
