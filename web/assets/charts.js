// Makes the charts interactive. Pointing at a chart shows its values, dragging across it zooms in,
// and a click opens the Journal page for that time. Without this script, the chart's data table and
// the form "Other period" serve the same purposes.
//
// The server draws the charts (templates/chart.html). Each covers a period that is divided into
// steps of equal length, which the `data-` attributes of its figure describe. The crosshair is the
// band that highlights the steps under the pointer, and the readout is the box with their values.
"use strict";

(() => {
  /** A shorter drag is a click. */
  const DRAG_MIN_PX = 6;
  /** The distance between the crosshair and the readout. */
  const GAP_PX = 8;
  /**
   * The shortest period to zoom in on. Older statistics have steps of at least a minute, and the
   * server draws no chart for fewer than three steps.
   */
  const ZOOM_MIN_MS = 180_000;

  // The crosshair and the readout are children of the body. Inside a chart, every refresh of the
  // page would remove them.
  const crosshair = document.createElement("div");
  const readout = document.createElement("div");
  crosshair.className = "crosshair";
  readout.className = "readout";
  readout.setAttribute("aria-hidden", "true");

  /** @typedef {{ figure: HTMLElement, box: DOMRect, steps: number }} Plot */

  /**
   * The chart and the x coordinate at which the button was pressed, while it is held.
   * @type {{ plot: Plot, x: number } | null}
   */
  let drag = null;

  /**
   * The chart in whose drawing area an event happened, if any.
   * @param {Event} event
   * @returns {Plot | null}
   */
  function plotOf({ target }) {
    const area = target instanceof Element ? target.closest(".chart > svg") : null;
    const figure = area?.parentElement;
    if (!area || !figure) return null;
    return { figure, box: area.getBoundingClientRect(), steps: Number(figure.dataset.steps) };
  }

  /** @param {Plot} plot @param {number} x */
  function stepAt({ box, steps }, x) {
    const step = Math.floor(((x - box.left) / box.width) * steps);
    return Math.min(Math.max(step, 0), steps - 1);
  }

  /**
   * The first and the last step between two x coordinates.
   * @param {Plot} plot
   * @param {number} x
   * @param {number} otherX
   */
  function stepsBetween(plot, x, otherX) {
    return { first: stepAt(plot, Math.min(x, otherX)), last: stepAt(plot, Math.max(x, otherX)) };
  }

  /** The time and the values of a step, from the data table. @param {Plot} plot @param {number} step */
  function cellsOf({ figure }, step) {
    const cells = figure.querySelectorAll(`tr[data-step="${step}"] td`);
    return Array.from(cells, (cell) => cell.textContent);
  }

  /** @param {string} tag @param {string} text */
  function element(tag, text) {
    const made = document.createElement(tag);
    made.textContent = text;
    return made;
  }

  /**
   * The contents of the readout: the values of one step, or the times of a range of steps.
   * @param {Plot} plot
   * @param {number} first
   * @param {number} last
   */
  function describe(plot, first, last) {
    const [time = "", ...values] = cellsOf(plot, first);
    if (first !== last) {
      const [end = ""] = cellsOf(plot, last);
      return [element("strong", `${time} to ${end}`), element("small", "Release to zoom in")];
    }
    const names = plot.figure.querySelectorAll("thead .num");
    const lines = values.flatMap((value, index) => [
      element("span", names[index]?.textContent ?? ""),
      element("b", value),
    ]);
    return [element("strong", time), ...lines, element("small", "Click to open, drag to zoom")];
  }

  /** @param {Plot} plot @param {{ first: number, last: number }} steps */
  function show(plot, { first, last }) {
    const { box, steps } = plot;
    const left = box.left + (box.width * first) / steps;
    const width = (box.width * (last - first + 1)) / steps;
    readout.replaceChildren(...describe(plot, first, last));
    document.body.append(crosshair, readout);
    crosshair.style.left = `${left}px`;
    crosshair.style.top = `${box.top}px`;
    crosshair.style.width = `${width}px`;
    crosshair.style.height = `${box.height}px`;

    const right = left + width + GAP_PX;
    const fitsRight = right + readout.offsetWidth <= box.right;
    const readoutLeft = fitsRight ? right : Math.max(left - GAP_PX - readout.offsetWidth, 0);
    readout.style.left = `${readoutLeft}px`;
    readout.style.top = `${box.top}px`;
  }

  function hide() {
    drag = null;
    crosshair.remove();
    readout.remove();
  }

  /**
   * Opens the zoomed page or the Journal page for the time of these steps.
   * @param {Plot} plot
   * @param {"zoom" | "journal"} page
   * @param {{ first: number, last: number }} steps
   */
  function open({ figure: { dataset } }, page, { first, last }) {
    const startOf = (/** @type {number} */ step) =>
      Number(dataset.from) + step * Number(dataset.step);
    const to = startOf(last + 1);
    const from = page === "zoom" ? Math.min(startOf(first), to - ZOOM_MIN_MS) : startOf(first);
    const url = new URL(dataset[page] ?? "", location.href);
    url.searchParams.set("from", String(from));
    url.searchParams.set("to", String(to));
    location.assign(url);
  }

  document.addEventListener("pointerdown", (event) => {
    const plot = plotOf(event);
    if (plot && event.button === 0) drag = { plot, x: event.clientX };
  });

  document.addEventListener("pointermove", (event) => {
    const plot = drag?.plot ?? plotOf(event);
    if (plot) show(plot, stepsBetween(plot, drag?.x ?? event.clientX, event.clientX));
    else hide();
  });

  document.addEventListener("pointerup", ({ clientX }) => {
    if (!drag) return;
    const { plot, x } = drag;
    hide();
    if (Math.abs(clientX - x) < DRAG_MIN_PX) open(plot, "journal", stepsBetween(plot, x, x));
    else open(plot, "zoom", stepsBetween(plot, x, clientX));
  });

  document.addEventListener("pointercancel", hide);
  document.addEventListener("scroll", hide);
  document.addEventListener("keydown", ({ key }) => {
    if (key === "Escape") hide();
  });
})();
