// A chart of one of a member's measurements over the last hour.

import { h, requestDraw } from "./dom.js";
import { formatNumber, formatTime, getServerTime } from "./text.js";

/** @typedef {[at: number, value: number]} Point */

const SPAN_MS = 3600_000;
/** The longest time between two points that a line connects. In a longer gap, nothing ran or nothing was measured. */
const MAX_GAP_MS = 150_000;
/** With fewer points in the last hour, a chart would be empty. */
const MIN_POINTS = 3;
/** The top of a scale is one of these times a power of ten, so that its half is a round number, too. */
const ROUND_TOPS = [1, 2, 3, 4, 6, 8, 10];
const WIDTH = 240;
const HEIGHT = 56;

/** The time under the pointer, which all charts share. */
let pointerTime = /** @type {number | null} */ (null);

/**
 * Return a chart that begins with its first point, or nothing if it has too few.
 * @param {object} figure
 * @param {string} figure.title
 * @param {Point[]} figure.history
 * @param {number | null | undefined} figure.current
 * @param {number} figure.digits Those after the point.
 * @param {number} figure.minTop The top of the chart is at least this, so that noise stays small.
 */
export function buildChart({ title, history, current, digits, minTop }) {
  const format = (/** @type {typeof current} */ value) => formatNumber(value, digits);
  const end = getServerTime();
  /** @type {Point[]} */
  const points = history.filter(([at]) => end - SPAN_MS <= at && at < end);
  if (points.length < MIN_POINTS) return null;
  if (typeof current === "number") points.push([end, current]);
  const spanMs = end - points[0][0];
  const peak = Math.max(...points.map(([, value]) => value));
  const top = roundUp(Math.max(minTop, peak));
  const ticks = [top, top / 2, 0].map((value) => h("span", {}, formatNumber(value, Number.isInteger(value) ? 0 : 1)));
  const toX = (/** @type {number} */ at) => (WIDTH * (1 - (end - at) / spanMs)).toFixed(1);
  const toY = (/** @type {number} */ value) => (HEIGHT * (1 - value / top)).toFixed(1);
  const segments = splitAtGaps(points).map((segment) => ({
    line: `M${segment.map(([at, value]) => `${toX(at)} ${toY(value)}`).join("L")}h0`,
    foot: `V${HEIGHT}H${toX(segment[0][0])}Z`,
  }));
  const hoveredPoint = pointerTime === null ? undefined : findNearestPoint(points, pointerTime);
  /** @param {PointerEvent} event */
  const onPointer = (event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    pointerTime =
      event.type === "pointerleave" ? null : getServerTime() - (spanMs * (box.right - event.clientX)) / box.width;
    requestDraw();
  };
  const label = `${title}: ${format(points[0][1])} at ${formatTime(points[0][0])}, peak ${format(peak)}, now ${format(current)}`;
  return h(
    "figure",
    { key: title, class: "chart" },
    h(
      "figcaption",
      { class: "line" },
      h("span", { class: "muted" }, title),
      h("b", {}, format(hoveredPoint ? hoveredPoint[1] : current)),
    ),
    h("p", { class: "scale muted", "aria-hidden": "true" }, ticks),
    h(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": label,
        onpointermove: onPointer,
        onpointerleave: onPointer,
      },
      h("path", { class: "grid", d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}` }),
      h("path", { class: "area", d: segments.map(({ line, foot }) => line + foot).join("") }),
      h("path", { class: "curve", d: segments.map(({ line }) => line).join("") }),
      hoveredPoint && h("path", { class: "pointer", d: `M${toX(hoveredPoint[0])} 0V${HEIGHT}` }),
    ),
    h(
      "p",
      { class: "line muted axis", "aria-hidden": "true" },
      h("span", {}, hoveredPoint ? formatTime(hoveredPoint[0]) : `${Math.round(spanMs / 60_000)} min ago`),
      !hoveredPoint && h("span", {}, "now"),
    ),
  );
}

/** @param {number} value */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return Math.min(...ROUND_TOPS.map((each) => each * power).filter((each) => each >= value));
}

/** @param {Point[]} points */
function splitAtGaps(points) {
  /** @type {Point[][]} */
  const segments = [];
  points.forEach((each, index) => {
    if (index === 0 || each[0] - points[index - 1][0] > MAX_GAP_MS) segments.push([]);
    segments[segments.length - 1].push(each);
  });
  return segments;
}

/**
 * @param {Point[]} points
 * @param {number} time
 * @returns {Point | undefined}
 */
function findNearestPoint(points, time) {
  return [...points].sort(([one], [other]) => Math.abs(one - time) - Math.abs(other - time))[0];
}
