// Charts of the last hour: their frame, and the chart of one of a member's measurements.

import { h, requestDraw } from "./dom.js";
import { formatDuration, formatNumber, formatTime, getServerTime } from "./text.js";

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
  const peak = Math.max(...points.map(([, value]) => value));
  const frame = new Frame(points[0][0], end, Math.max(minTop, peak));
  const hoveredPoint = findHovered(points);
  return frame.build({
    title,
    value: h("b", {}, format(hoveredPoint ? hoveredPoint[1] : current)),
    label: `${format(points[0][1])} at ${formatTime(points[0][0])}, peak ${format(peak)}, now ${format(current)}`,
    hoveredAt: hoveredPoint?.[0],
    paths: [frame.buildArea(points, "area"), frame.buildLine(points, "curve")],
  });
}

/** The scales of a chart, and all that is around its curves. */
export class Frame {
  /**
   * @param {number} start
   * @param {number} end
   * @param {number} peak The largest value.
   */
  constructor(start, end, peak) {
    this.start = start;
    this.end = end;
    this.top = roundUp(peak);
  }

  /** @param {number} at */
  #toX(at) {
    return ((WIDTH * (at - this.start)) / (this.end - this.start)).toFixed(1);
  }

  /** @param {Point[]} segment */
  #trace(segment) {
    const places = segment.map(([at, value]) => `${this.#toX(at)} ${(HEIGHT * (1 - value / this.top)).toFixed(1)}`);
    return `M${places.join("L")}h0`;
  }

  /**
   * @param {Point[]} points
   * @param {string} kind
   */
  buildLine(points, kind) {
    const lines = splitAtGaps(points).map((segment) => this.#trace(segment));
    return h("path", { class: kind, d: lines.join("") });
  }

  /**
   * @param {Point[]} points
   * @param {string} kind
   */
  buildArea(points, kind) {
    const areas = splitAtGaps(points).map((each) => `${this.#trace(each)}V${HEIGHT}H${this.#toX(each[0][0])}Z`);
    return h("path", { class: kind, d: areas.join("") });
  }

  /**
   * Return a vertical line at each of these times.
   * @param {number[]} times
   * @param {string} kind
   */
  buildMarks(times, kind) {
    const shown = times.filter((at) => this.start <= at && at <= this.end);
    return (
      shown.length > 0 && h("path", { class: kind, d: shown.map((at) => `M${this.#toX(at)} 0V${HEIGHT}`).join("") })
    );
  }

  /**
   * @param {object} figure
   * @param {string} figure.title
   * @param {import("./dom.js").Child} figure.value
   * @param {string} figure.label What a screen reader says after the title.
   * @param {number | undefined} figure.hoveredAt
   * @param {import("./dom.js").Item[]} figure.paths
   */
  build({ title, value, label, hoveredAt, paths }) {
    const spanMs = this.end - this.start;
    const ticks = [this.top, this.top / 2, 0].map((each) => h("span", {}, formatTick(each)));
    /** @param {PointerEvent} event */
    const onPointer = (event) => {
      const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
      pointerTime =
        event.type === "pointerleave" ? null : this.start + (spanMs * (event.clientX - box.left)) / box.width;
      requestDraw();
    };
    const age = spanMs < 60_000 ? formatDuration(spanMs / 1000) : `${Math.round(spanMs / 60_000)} min`;
    return h(
      "figure",
      { key: title, class: "chart" },
      h("figcaption", { class: "line" }, h("span", { class: "muted" }, title), value),
      h("p", { class: "scale muted", "aria-hidden": "true" }, ticks),
      h(
        "svg",
        {
          viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
          preserveAspectRatio: "none",
          role: "img",
          "aria-label": `${title}: ${label}`,
          onpointermove: onPointer,
          onpointerleave: onPointer,
        },
        h("path", { class: "grid", d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}` }),
        paths,
        hoveredAt !== undefined && this.buildMarks([hoveredAt], "pointer"),
      ),
      h(
        "p",
        { class: "line muted axis", "aria-hidden": "true" },
        h("span", {}, hoveredAt === undefined ? `${age} ago` : formatTime(hoveredAt)),
        hoveredAt === undefined && h("span", {}, "now"),
      ),
    );
  }
}

/** @param {number} value */
function formatTick(value) {
  return String(value >= 1000 ? formatNumber(value) : Number(value.toPrecision(3)));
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
 * Return the point that is nearest to the pointer, if that is over a chart.
 * @template {[number, unknown]} T
 * @param {T[]} points
 * @returns {T | undefined}
 */
export function findHovered(points) {
  const time = pointerTime;
  return time === null
    ? undefined
    : points.toSorted(([one], [other]) => Math.abs(one - time) - Math.abs(other - time))[0];
}
