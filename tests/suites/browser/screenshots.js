// Takes screenshots of three real nodes.
//
//   node tests/suites/browser/screenshots.js             `leasehold demo`, into docs/images
//   node tests/suites/browser/screenshots.js DIRECTORY   every page of the tests' scene, in each look
//
// It needs what tests/run installs and builds. LEASEHOLD_BIN names another binary than the debug
// build. LEASEHOLD_SCENE_SECONDS shortens the four minutes of traffic that fill the charts.

import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { launch, newTab } from "./harness/browser.js";
import { startCluster } from "./harness/cluster.js";
import { playDemo } from "./harness/demo.js";
import { scenePages } from "./harness/pages.js";
import { ROOT } from "./harness/process.js";
import { playScene } from "./harness/scene.js";

const README = ["overview", "lock", "policy", "performance-dark"];
const LOOKS = { "": {}, "-dark": { dark: true }, "-narrow": { width: 360 } };

/** @param {string} text */
function refuse(text) {
  console.error(text);
  process.exit(64);
}

/** @typedef {{pages: Record<string, string>, stop: () => Promise<void>}} Stage */

/** The charts of the slow domain, while they still show the demo's story. @param {string} url */
async function captureBrownout(url) {
  const { page } = await newTab(browser, {});
  // The font is used only once it is cached.
  await page.goto(url);
  await page.reload();
  const charts = page.locator(":has(> .chart)").first();
  await charts.screenshot({ path: join(ROOT, "docs/images/brownout.png") });
  await page.context().close();
}

/** @param {number} ms @returns {Promise<Stage>} */
async function stageDemo(ms) {
  const { links, stop } = await playDemo();
  const [overview, lock] = links;
  await captureBrownout(`${overview}domain?domain=payments&window_ms=60000`);
  await sleep(ms);
  const policy = `${overview}binding?name=large-payments`;
  return { pages: { overview, lock, policy, performance: `${overview}performance` }, stop };
}

/** Some pages need more than the demo has. @param {number} ms @returns {Promise<Stage>} */
async function stageEveryPage(ms) {
  const cluster = await startCluster(3);
  const node = await cluster.leader();
  const scene = await playScene(node, { pauseMs: 25, historyMs: 0.85 * ms });
  await sleep(0.15 * ms);
  const stop = async () => {
    await scene.stop();
    await cluster.stop();
  };
  return { pages: await scenePages(node), stop };
}

const args = process.argv.slice(2);
const [directory] = args;
if (args.length > 1 || directory?.startsWith("-")) {
  refuse(`${args.join(" ")}: write node tests/suites/browser/screenshots.js [DIRECTORY]`);
}
const seconds = process.env.LEASEHOLD_SCENE_SECONDS ?? "240";
if (!/^\d{1,4}$/.test(seconds)) refuse(`LEASEHOLD_SCENE_SECONDS=${seconds}: write 0 to 9999`);

const browser = await launch();
console.log(`Sending traffic for ${seconds} s`);
const stage = directory ? stageEveryPage : stageDemo;
const { pages, stop } = await stage(Number(seconds) * 1000);

for (const [suffix, look] of Object.entries(LOOKS)) {
  const { page } = await newTab(browser, look);
  // The font is used only once it is cached.
  await page.goto(pages.overview);
  for (const [name, url] of Object.entries(pages)) {
    if (!directory && !README.includes(name + suffix)) continue;
    const path = join(directory || join(ROOT, "docs/images"), `${name}${suffix}.png`);
    const response = await page.goto(url);
    if (!response?.ok()) throw new Error(`${url} answers ${response?.status()}`);
    // The lock is often free for a moment. The page updates itself, and then has a holder to show.
    if (!directory && name === "lock") await page.locator("#holders").getByText("Held by").waitFor();
    // The README's pictures end below the last block that fits, not in the middle of a row.
    const height = await page.$$eval("main :is(.table, .chart, .timeline)", (blocks) => {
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

await Promise.all([browser.close(), stop()]);
