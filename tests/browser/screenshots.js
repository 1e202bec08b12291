// Takes screenshots of three real nodes under light traffic.
//
//   node tests/browser/screenshots.js             those of the README, into docs/images
//   node tests/browser/screenshots.js DIRECTORY   every page: light, dark and 360 px wide
//
// It needs what tests/run installs and builds. LEASEHOLD_BIN names another binary than the debug
// build. LEASEHOLD_SCENE_SECONDS shortens the five minutes of traffic that fill the charts.

import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { launch, newTab } from "./harness/browser.js";
import { startCluster } from "./harness/cluster.js";
import { scenePages } from "./harness/pages.js";
import { ROOT } from "./harness/process.js";
import { playScene } from "./harness/scene.js";

const README = ["overview", "lock", "performance-dark"];
const LOOKS = { "": {}, "-dark": { dark: true }, "-narrow": { width: 360 } };

/** @param {string} text */
function refuse(text) {
  console.error(text);
  process.exit(64);
}

const args = process.argv.slice(2);
const [directory] = args;
if (args.length > 1 || directory?.startsWith("-")) {
  refuse(`${args.join(" ")}: write node tests/browser/screenshots.js [DIRECTORY]`);
}
const seconds = process.env.LEASEHOLD_SCENE_SECONDS ?? "300";
if (!/^\d{1,4}$/.test(seconds)) refuse(`LEASEHOLD_SCENE_SECONDS=${seconds}: write 0 to 9999`);

const browser = await launch();
const cluster = await startCluster(3);
const node = await cluster.leader();
console.log(`Sending traffic for ${seconds} s`);
const ms = Number(seconds) * 1000;
const scene = await playScene(node, { pauseMs: 25, historyMs: 0.85 * ms });
await sleep(0.15 * ms);

const pages = await scenePages(node);
for (const [suffix, look] of Object.entries(LOOKS)) {
  const { page } = await newTab(browser, look);
  // The font is used only once it is cached.
  await page.goto(pages.audit);
  for (const [name, url] of Object.entries(pages)) {
    if (!directory && !README.includes(name + suffix)) continue;
    const path = join(directory || join(ROOT, "docs/images"), `${name}${suffix}.png`);
    const response = await page.goto(url);
    if (!response?.ok()) throw new Error(`${url} answers ${response?.status()}`);
    // The README's pictures end below the last block that fits, not in the middle of a row.
    const height = await page.$$eval("main :is(.table, .chart)", (blocks) => {
      const ends = blocks
        .filter((block) => block.checkVisibility())
        .map((block) => block.getBoundingClientRect().bottom + 16);
      return Math.max(600, ...ends.filter((end) => end < 1200));
    });
    const clip = directory ? undefined : { x: 0, y: 0, width: 1440, height };
    // The sidebar is as tall as the window.
    if (clip) await page.setViewportSize({ width: clip.width, height: Math.ceil(height) });
    await page.screenshot({ path, fullPage: true, clip, caret: "initial" });
    console.log(`${path}: ${Math.ceil(statSync(path).size / 1024)} KiB`);
  }
  await page.context().close();
}

await scene.stop();
await Promise.all([browser.close(), cluster.stop()]);
