// One figure of a member over the last hour.

import { h } from "./dom.js";
import { clockTime, now } from "./text.js";

/** @typedef {[at: number, value: number]} Point */

const SPAN_MS = 3600_000;
/** Points that are further apart have no line between them: nothing ran, or nothing measured. */
const GAP_MS = 150_000;
const WIDTH = 240;
const HEIGHT = 56;

/** The time under the pointer, in all charts together. */
let pointedAt = /** @type {number | null} */ (null);

/**
 * @param {object} figure
 * @param {string} figure.title
 * @param {Point[]} figure.past
 * @param {number | null | undefined} figure.present
 * @param {(value: number | null | undefined) => string} figure.format
 * @param {number} figure.least The top of the chart is at least this, so that noise stays small.
 * @param {() => void} redraw
 */
export function chart({ title, past, present, format, least }, redraw) {
  const end = now();
  /** @type {Point[]} */
  const points = past.filter(([at]) => end - SPAN_MS <= at && at < end);
  if (typeof present === "number") points.push([end, present]);
  const peak = points.length ? Math.max(...points.map(([, value]) => value)) : null;
  const top = Math.max(least, 1.1 * (peak ?? 0));
  const x = (/** @type {number} */ at) => (WIDTH * (1 - (end - at) / SPAN_MS)).toFixed(1);
  const y = (/** @type {number} */ value) => (HEIGHT * (1 - value / top)).toFixed(1);
  const runs = withoutGaps(points).map((run) => ({
    line: `M${run.map(([at, value]) => `${x(at)} ${y(value)}`).join("L")}h0`,
    foot: `V${HEIGHT}H${x(run[0][0])}Z`,
  }));
  const pointed = pointedAt === null ? undefined : nearest(points, pointedAt);
  /** @param {PointerEvent} event */
  const point = (event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    pointedAt = event.type === "pointerleave" ? null : now() - (SPAN_MS * (box.right - event.clientX)) / box.width;
    redraw();
  };
  const label = points.length
    ? `${title} in the last hour: ${format(points[0][1])} at ${clockTime(points[0][0])}, peak ${format(peak)}, now ${format(present)}`
    : `${title} was not measured in the last hour`;
  return h(
    "figure",
    { class: "chart" },
    h(
      "figcaption",
      { class: "line" },
      h("span", { class: "muted" }, title),
      h("b", {}, format(pointed ? pointed[1] : present)),
    ),
    h(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": label,
        onpointermove: point,
        onpointerleave: point,
      },
      h("path", { class: "area", d: runs.map(({ line, foot }) => line + foot).join("") }),
      h("path", { class: "curve", d: runs.map(({ line }) => line).join("") }),
      pointed && h("path", { class: "pointer", d: `M${x(pointed[0])} 0V${HEIGHT}` }),
    ),
    h(
      "p",
      { class: "line muted axis", "aria-hidden": "true" },
      h("span", {}, pointed ? clockTime(pointed[0]) : "last hour"),
      h("span", {}, peak !== null && `peak ${format(peak)}`),
    ),
  );
}

/** @param {Point[]} points */
function withoutGaps(points) {
  /** @type {Point[][]} */
  const runs = [];
  points.forEach((each, place) => {
    if (place === 0 || each[0] - points[place - 1][0] > GAP_MS) runs.push([]);
    runs[runs.length - 1].push(each);
  });
  return runs;
}

/**
 * @param {Point[]} points
 * @param {number} time
 * @returns {Point | undefined}
 */
function nearest(points, time) {
  return [...points].sort(([one], [other]) => Math.abs(one - time) - Math.abs(other - time))[0];
}
