// A CommonJS dependency of mixed.mjs.

module.exports = { ...require("leasehold-client") };
