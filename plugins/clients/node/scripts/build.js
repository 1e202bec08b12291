// Compiles the package: npm run build

import { execSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";

function compile(directory, flags) {
  rmSync(directory, { recursive: true, force: true });
  execSync(`tsc -p tsconfig.build.json --outDir ${directory} ${flags}`, { stdio: "inherit" });
}

// Node.js and Jest load this for both `require` and `import`, so each class exists once.
compile("dist/cjs", "--declaration");
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

// Bundlers take this for both, by the export condition `module`. With CommonJS alone, a bundle
// that is an ES module would fail at its first `require` of a built-in module.
// The first compilation has checked the types.
compile("dist/bundler", "--module es2022 --noCheck");
