// Keeps a page of the dashboard up to date, and adds the Copy buttons, the search key `/` and the
// button for the browser's time zone. Every page is complete without this script.
//
// The node sends a tick every two seconds, as server-sent events at the URL `events`. At each tick
// this script fetches the whole page again. It then morphs each region, which is an element with
// `data-live` and an id: htmx changes only the parts that differ from the fresh copy. An update
// must not disturb the reader, so it leaves selected text alone, and does not move the rows of a
// table that has the pointer or the focus.
"use strict";

(() => {
  /**
   * After this long without a tick, a tab opens the stream itself. It must be longer than the time
   * between two ticks.
   */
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
      // Browsers offer no clipboard API over plain HTTP, so the text is selected for copying by
      // hand.
      getSelection()?.selectAllChildren(source);
    }
  });

  // A double click or a second Enter would send a form twice, and the browser would show only the
  // second answer. The guard ends by itself, because the reader may have stopped the request.
  let sentAt = -Infinity;
  addEventListener("pageshow", () => (sentAt = -Infinity));
  document.addEventListener("submit", (event) => {
    if (!(/** @type {Element} */ (event.target).matches("[method=post]"))) return;
    if (event.timeStamp - sentAt < FETCH_TIMEOUT_MS) event.preventDefault();
    else sentAt = event.timeStamp;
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

  // Going back to the answer to a POST would give the browser's error page, because no page is
  // stored. After this call, the browser fetches the form instead. The fields of an unsent form
  // exist only in that POST, so there a reload must repeat it.
  if (document.querySelector("form[method=post]:not(#unsent)")) {
    history.replaceState(null, "");
    // A reload now gives a fresh form too, so the browser must ask before it drops unsaved text.
    if (document.body.hasAttribute("data-unsaved")) {
      addEventListener("beforeunload", (event) => {
        const isSending = event.timeStamp - sentAt < FETCH_TIMEOUT_MS;
        if (!isSending) event.preventDefault();
      });
    }
  }

  // The rest refreshes the page. The server marks the pages that need no refresh, such as forms.
  if (document.body.hasAttribute("data-static")) return;

  const { htmx, trustedTypes } = /** @type {any} */ (window);
  const toggle = /** @type {HTMLElement} */ (document.getElementById("live"));
  const status = /** @type {HTMLElement} */ (document.getElementById("live-status"));

  // Updating the page

  /** @type {(old: Element, fresh: DocumentFragment, inner: boolean) => void} */
  let morph;
  // htmx hands its morph function only to extensions. Ignoring the attribute `open` keeps a
  // `details` element as the reader has left it.
  htmx.registerExtension("live", { init: (/** @type {any} */ api) => (morph = api.morph) });
  htmx.config.morphIgnore.push("open");

  /**
   * The node's latest response. The page's content security policy demands Trusted Types, and the
   * policy below lets only this text be parsed as HTML.
   */
  let answer = "";
  trustedTypes?.createPolicy("default", {
    createHTML: (/** @type {string} */ html) => (html === answer ? html : null),
  });

  /**
   * The forms that the reader has typed into, by their action. An error page can replace a form for
   * a while, and `update` then puts the edited form back, so that the input is not lost.
   */
  const edited = new Map();
  document.addEventListener("input", ({ target }) => {
    const form = /** @type {Element} */ (target).closest("form");
    if (form) edited.set(form.getAttribute("action"), form);
  });

  /**
   * Keeps the rows of a table from moving while the reader is about to click one. It edits the
   * fresh copy of `table` to have the rows that are shown now, in the same order, with their new
   * contents. A row that has disappeared stays, with the class `gone`. Returns whether it has held
   * back a change of the rows.
   * @param {HTMLTableElement} table
   * @param {Element} freshRegion
   */
  function keepRows(table, freshRegion) {
    const rows = [...(table.tBodies[0]?.rows ?? [])];
    // The fresh copy of the table is found by its head. The incidents on the Journal page all have
    // tables with the same head, so the search is limited to the nearest element with an id.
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

  /**
   * Morphs the page into its fresh copy. Returns a note for the reader if a change was held back,
   * and otherwise an empty string.
   * @param {Document} fresh
   * @param {boolean} isDenied Whether the reader has lost access, so that nothing may be held back.
   */
  function update(fresh, isDenied) {
    // If the regions differ, an error page has replaced the page, or the page has come back. The
    // whole main element is then morphed.
    const [before, after] = [document, fresh].map((page) => ids(page.querySelectorAll(REGIONS)));
    const regions = before === after ? REGIONS : `#main, ${REGIONS}`;
    // On a touch screen, `:hover` sticks to whatever was touched last.
    const pointed = matchMedia("(pointer: coarse)").matches
      ? null
      : document.querySelector("tr:hover");
    const top = pointed?.getBoundingClientRect().top ?? 0;
    const focused = /** @type {HTMLElement | null} */ (document.querySelector(":focus-visible"));
    const selection = isDenied ? null : getSelection();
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
    // If something above the row under the pointer has changed its height, scroll so that the row
    // stays where it was.
    const moved = pointed?.isConnected && pointed.getBoundingClientRect().top - top;
    if (moved) scrollBy({ top: moved, behavior: "instant" });
    return note;
  }

  /**
   * Shows the state on the pause button, and a note at the bottom of the page. The style sheet
   * reads the state from `data-state`.
   * @param {"Live" | "Paused" | "Offline" | "Refused"} state
   */
  function show(state, note = "") {
    document.body.dataset.state = toggle.dataset.state = state.toLowerCase();
    toggle.title = state === "Paused" ? "Resume updates" : "Pause updates";
    // A screen reader announces every write, even of the same text, so only changes are written.
    if (toggle.textContent !== state) toggle.textContent = state;
    if (status.textContent !== note) status.textContent = note;
  }

  let paused = false;
  let fetching = false;

  async function refresh() {
    if (fetching) return;
    fetching = true;
    const response = await fetch(location.href, {
      // This header keeps a refresh from extending the session. Otherwise an open tab would stay
      // signed in although nobody uses it.
      headers: { "leasehold-refresh": "1" },
      redirect: "manual",
      signal: AbortSignal.timeout(FETCH_TIMEOUT_MS),
    }).catch(() => null);
    answer = (await response?.text().catch(() => "")) ?? "";
    fetching = false;
    if (paused) return;
    const isDenied = [401, 403].includes(response?.status ?? 0);
    // Every page of the dashboard has this id, including its error pages, which are shown. Any
    // other response, such as the error page of a proxy, is not shown.
    if (answer.includes('id="live-status"')) {
      show("Live", update(new DOMParser().parseFromString(answer, "text/html"), isDenied));
    } else if (response?.type === "opaqueredirect" || isDenied) {
      show("Refused", "A proxy requires you to sign in. The page is out of date.");
    } else {
      show("Offline", "This node does not answer. The page is out of date. Retrying…");
    }
  }

  // Ticks
  //
  // A browser opens at most six HTTP/1.1 connections to a host, so a stream for each tab would soon
  // block all other requests. The tabs therefore share one stream: the tab that has it passes each
  // tick on through a BroadcastChannel, and a tab that gets a tick that way closes its own stream.
  // The first tab to notice that the ticks have stopped sends one itself, and opens the stream. The
  // random delay keeps all tabs from doing so at once. If no stream gets through, for example
  // behind a proxy that buffers it, this amounts to polling.

  const tabs = new BroadcastChannel(new URL("events", location.href).pathname);
  /** @type {EventSource | undefined} */
  let stream;
  let timer = 0;

  /**
   * Restarts the timer that waits for the next tick. Returns whether this tab wants ticks, which it
   * does unless it is paused or hidden.
   */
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
