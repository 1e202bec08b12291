// Chromium, and the checks that hold on every page.

import assert from "node:assert/strict";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { TIMEOUT_MS, findProgram, until } from "./process.js";

/** @typedef {import("playwright-core").Page} Page */
/** @typedef {import("playwright-core").Locator} Locator */
/** @typedef {{js?: boolean, dark?: boolean, width?: number, allow?: RegExp}} Options */

/** A name for loopback. Browsers trust it less than 127.0.0.1, like any host on plain HTTP. */
export const HOST = "locks.test";

/** The headless shell spends no CPU on toolbars. CHROMIUM names another build. */
export function launch() {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? findProgram("chromium-headless-shell"),
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-lcd-text",
      "--font-render-hinting=none",
      `--host-resolver-rules=MAP ${HOST} 127.0.0.1`,
    ],
  });
}

/**
 * Opens a tab in a new profile. `faults` collects, from all tabs of the profile, console errors
 * (which include failed requests and breaches of the CSP), dialogs and requests to other origins.
 * @param {import("playwright-core").Browser} browser
 * @param {Options} options `allow` matches the faults that a test expects.
 */
export async function newTab(browser, { js = true, dark = false, width = 1440, allow } = {}) {
  const context = await browser.newContext({
    javaScriptEnabled: js,
    colorScheme: dark ? "dark" : "light",
    viewport: { width, height: 900 },
  });
  context.setDefaultTimeout(TIMEOUT_MS);
  /** @type {string[]} */
  const faults = [];
  /** @param {string} fault */
  const report = (fault) => allow?.test(fault) || faults.push(fault);
  const documents = new Set();
  context.on("request", (request) => {
    if (request.isNavigationRequest()) documents.add(request.url());
    else if (new URL(request.url()).origin !== new URL(request.frame().url()).origin) {
      report(`request to ${request.url()}`);
    }
  });
  context.on("console", (message) => {
    const { url } = message.location();
    // Chromium logs the status of a page that refuses bad input, which is no fault of the page.
    if (documents.has(url) && /status of 4\d\d/.test(message.text())) return;
    if (["error", "warning"].includes(message.type())) report(`${message.text()} (${url})`);
  });
  context.on("weberror", (error) => report(String(error.error().stack)));
  context.on("dialog", (dialog) => {
    // A page with unsaved text asks before it is left.
    if (dialog.type() === "beforeunload") {
      void dialog.accept();
    } else {
      report(`dialog: ${dialog.message()}`);
      void dialog.dismiss();
    }
  });
  return { page: await context.newPage(), faults };
}

/** Runs axe with WCAG 2.2 AA and its best practices. It needs JavaScript. @param {Page} page */
export async function assertAccessible(page) {
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  const rules = { "target-size": { enabled: true } };
  const options = JSON.stringify({ rules, resultTypes: ["violations"], preload: false });
  /** @type {axe.Result[]} */
  const violations = await page.evaluate(`axe.run(${options}).then((all) => all.violations)`);
  const found = violations.map(
    ({ id, nodes }) => `${id} (${nodes.length}): ${nodes[0].html} ${nodes[0].failureSummary}`,
  );
  assert(found.length === 0, `${page.url()}\n${found.join("\n")}`);
}

/** Presses Tab until `target` has the focus. @param {Locator} target */
export async function tabTo(target) {
  for (let presses = 0; presses < 300; presses++) {
    if (await target.evaluate((element) => element === document.activeElement)) return;
    await target.page().keyboard.press("Tab");
  }
  assert.fail(`Tab does not reach ${target}`);
}

/** Follows a link or submits a form by keyboard, and waits for the page. @param {Locator} target */
export async function enter(target) {
  await tabTo(target);
  await Promise.all([target.page().waitForEvent("load"), target.page().keyboard.press("Enter")]);
}

/** Follows a link by mouse, and waits for the page. @param {Locator} target */
export async function click(target) {
  await Promise.all([target.page().waitForEvent("load"), target.click()]);
}

/** Replaces the text of a field by keyboard. @param {Locator} field @param {string} text */
export async function type(field, text) {
  await tabTo(field);
  await field.page().keyboard.press("ControlOrMeta+A");
  await field.page().keyboard.press("Delete");
  await field.page().keyboard.insertText(text);
}

/** Waits until the page shows `text`. @param {Page} page @param {string | RegExp} text */
export async function shows(page, text) {
  try {
    await page.getByText(text).filter({ visible: true }).first().waitFor();
  } catch {
    assert.fail(`${page.url()} does not show ${text}:\n${await page.innerText("body")}`);
  }
}

/** Waits for live updates of the page. @param {Page} page */
export async function updates(page, count = 1) {
  for (let seen = 0; seen < count; seen++) {
    const stamp = page.locator("#as-of");
    const before = await stamp.innerHTML();
    await until("the page updates", async () => (await stamp.innerHTML()) !== before);
  }
}
