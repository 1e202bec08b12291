// Keeps a page live, and wires its buttons and its search key. Every page is complete without this script.
//
// At each tick of `events` the page is fetched again, and htmx morphs its `data-live` elements.
"use strict";

(() => {
  /** Longer than the time between two ticks of the node. */
  const SILENCE_MS = 3000;
  const FETCH_TIMEOUT_MS = 10_000;
  const REGIONS = "[data-live][id]";

  document.addEventListener("click", async ({ target }) => {
    const button = /** @type {HTMLElement} */ (target);
    const source = button.dataset?.copy && document.getElementById(button.dataset.copy);
    if (!source) return;
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "Copied";
      setTimeout(() => (button.textContent = "Copy"), 2000);
    } catch {
      // Plain HTTP has no clipboard.
      getSelection()?.selectAllChildren(source);
    }
  });

  // A double click would send a form twice, and the browser would show only the second answer.
  document.addEventListener("click", (event) => {
    const isButton = /** @type {Element} */ (event.target).matches("form[method=post] button");
    if (isButton && event.detail > 1) event.preventDefault();
  });

  document.addEventListener("keydown", (event) => {
    const typing = /** @type {Element} */ (event.target).matches("input, textarea, select");
    if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    /** @type {HTMLInputElement | null} */ (document.querySelector("#search"))?.select();
  });

  const ownZone = document.getElementById("own-zone");
  if (ownZone) {
    const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
    const field = /** @type {HTMLInputElement} */ (document.getElementById("field-zone"));
    ownZone.textContent = `Use this browser's: ${timeZone}`;
    ownZone.hidden = false;
    ownZone.addEventListener("click", () => {
      field.value = timeZone;
      field.form?.requestSubmit();
    });
  }

  if (document.body.hasAttribute("data-static")) return;

  const { htmx, trustedTypes } = /** @type {any} */ (window);
  const toggle = /** @type {HTMLElement} */ (document.getElementById("live"));
  const status = /** @type {HTMLElement} */ (document.getElementById("live-status"));

  // Updating the page

  /** @type {(old: Element, fresh: DocumentFragment, inner: boolean) => void} */
  let morph;
  htmx.registerExtension("live", { init: (/** @type {any} */ api) => (morph = api.morph) });
  htmx.config.morphIgnore.push("open");

  /** The only text that may become markup is the node's latest answer. */
  let answer = "";
  trustedTypes?.createPolicy("default", {
    createHTML: (/** @type {string} */ html) => (html === answer ? html : null),
  });

  /** Edited forms by action. An error page can stand in their place for a while. */
  const edited = new Map();
  document.addEventListener("input", ({ target }) => {
    const form = /** @type {Element} */ (target).closest("form");
    if (form) edited.set(form.getAttribute("action"), form);
  });

  /**
   * Gives the fresh copy of `table` the rows that are shown now, in their order and with new cells.
   * Returns whether that holds a change back.
   * @param {HTMLTableElement} table @param {Element} freshRegion
   */
  function keepRows(table, freshRegion) {
    const rows = [...(table.tBodies[0]?.rows ?? [])];
    // The incidents of the Journal have tables with equal heads.
    const owner = freshRegion.querySelector(`[id="${table.closest("[id]")?.id}"]`) ?? freshRegion;
    const body = [...owner.querySelectorAll("table")].find(
      (other) => other.tHead?.textContent === table.tHead?.textContent,
    )?.tBodies[0];
    if (!body || !rows[0]?.id || ids(rows) === ids(body.rows)) return false;
    const kept = rows.map((row) => {
      const gone = /** @type {Element} */ (row.cloneNode(true));
      gone.classList.add("gone");
      return body.rows.namedItem(row.id) ?? gone;
    });
    body.replaceChildren(...kept);
    return true;
  }

  /** @param {Iterable<Element>} elements */
  const ids = (elements) => Array.from(elements, ({ id }) => id).join(" ");

  /** Returns a note if it held something back for the reader. @param {Document} fresh */
  function update(fresh) {
    // Another set of regions means another page: an error has come or gone.
    const [before, after] = [document, fresh].map((page) => ids(page.querySelectorAll(REGIONS)));
    const regions = before === after ? REGIONS : `#main, ${REGIONS}`;
    // On a touch screen, `:hover` sticks to whatever was touched last.
    const pointed = matchMedia("(pointer: coarse)").matches
      ? null
      : document.querySelector("tr:hover");
    const top = pointed?.getBoundingClientRect().top ?? 0;
    const focused = /** @type {HTMLElement | null} */ (document.querySelector(":focus-visible"));
    const selection = getSelection();
    let note = "";

    for (const region of document.querySelectorAll(regions)) {
      const freshRegion = fresh.getElementById(region.id);
      if (!freshRegion || region.parentElement?.closest(regions)) continue;
      if (selection && !selection.isCollapsed && selection.getRangeAt(0).intersectsNode(region)) {
        note = "Updates wait while text is selected.";
        continue;
      }
      for (const table of region.querySelectorAll("table")) {
        if ((table.contains(pointed) || table.contains(focused)) && keepRows(table, freshRegion)) {
          note = "The list has changed. Move the pointer or focus off the list to update it.";
        }
      }
      const fragment = fresh.createDocumentFragment();
      fragment.append(freshRegion);
      morph(region, fragment, false);
    }

    for (const form of [...document.forms]) {
      const kept = edited.get(form.getAttribute("action"));
      if (kept && !kept.isConnected) form.replaceWith(kept);
    }
    document.title = fresh.title;
    // Browsers without `moveBefore` drop the focus of an element that was moved.
    if (document.activeElement === document.body) focused?.focus({ preventScroll: true });
    const moved = pointed?.isConnected && pointed.getBoundingClientRect().top - top;
    if (moved) scrollBy({ top: moved, behavior: "instant" });
    return note;
  }

  /** @param {"Live" | "Paused" | "Offline" | "Refused"} state */
  function show(state, note = "") {
    document.body.dataset.state = toggle.dataset.state = state.toLowerCase();
    toggle.title = state === "Paused" ? "Resume updates" : "Pause updates";
    // A screen reader reads every write, also one of the same text.
    if (toggle.textContent !== state) toggle.textContent = state;
    if (status.textContent !== note) status.textContent = note;
  }

  let paused = false;
  let fetching = false;

  async function refresh() {
    if (fetching) return;
    fetching = true;
    const response = await fetch(location.href, {
      // Without a click the session must run out.
      headers: { "leasehold-refresh": "1" },
      redirect: "manual",
      signal: AbortSignal.timeout(FETCH_TIMEOUT_MS),
    }).catch(() => null);
    answer = (await response?.text().catch(() => "")) ?? "";
    fetching = false;
    if (paused) return;
    // The dashboard's own error pages are shown. Those of a proxy are not.
    if (answer.includes('id="live-status"')) {
      show("Live", update(new DOMParser().parseFromString(answer, "text/html")));
    } else if (response?.type === "opaqueredirect" || [401, 403].includes(response?.status ?? 0)) {
      show("Refused", "A proxy requires you to sign in. The page is out of date.");
    } else {
      show("Offline", "This node does not answer. The page is out of date. Retrying…");
    }
  }

  // Ticks
  //
  // A browser opens six HTTP/1.1 connections to a host, so the tabs share one stream: its owner
  // passes the ticks on. The first tab to notice silence ticks by itself and takes the stream over.
  // Where no stream gets through, that amounts to polling.

  const tabs = new BroadcastChannel(new URL("events", location.href).pathname);
  /** @type {EventSource | undefined} */
  let stream;
  let timer = 0;

  /** Restarts the wait for a tick. Returns whether this tab wants any. */
  function listen() {
    clearTimeout(timer);
    const wanted = !paused && !document.hidden;
    if (wanted) timer = window.setTimeout(takeStream, SILENCE_MS + Math.random() * 500);
    else stream?.close();
    return wanted;
  }

  function tick() {
    if (listen()) void refresh();
  }

  function tickAllTabs() {
    tabs.postMessage(null);
    tick();
  }

  function takeStream() {
    stream?.close();
    stream = new EventSource("events");
    stream.onmessage = tickAllTabs;
    stream.onerror = () => stream?.close();
    tickAllTabs();
  }

  tabs.onmessage = () => {
    stream?.close();
    tick();
  };
  document.addEventListener("visibilitychange", tick);
  toggle.addEventListener("click", () => {
    paused = !paused;
    show(paused ? "Paused" : "Live");
    tick();
  });

  show("Live");
  toggle.hidden = false;
  listen();
})();
