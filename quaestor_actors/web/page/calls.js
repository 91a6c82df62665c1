// The last hour of a service: its calls by result, their wait and work, and its busy members.

import { Frame, findHovered } from "./chart.js";
import { cluster } from "./cluster.js";
import { h } from "./dom.js";
import { FetchedDocument } from "./fetched.js";
import { listRestarts } from "./restarts.js";
import { formatDuration, formatNumber, formatState, getServerTime, MISSING_VALUE } from "./text.js";

/**
 * @typedef {{at: string, for_s: number, calls: Record<string, number>, wait_median_s: number | null,
 *   wait_p99_s: number | null, work_median_s: number | null, work_p99_s: number | null, busy_members: number,
 *   members: number | null}} Sample
 * @typedef {(sample: Sample) => number | null} Measure
 * @typedef {{deploy: number[], restart: number[]}} Marks
 */

/** From the bottom of the chart to its top. */
const RESULTS = ["answered", "cancelled", "refused", "expired_waiting", "expired_running", "failed"];
const REFRESH_INTERVAL_MS = 5000;
const MAX_EVENTS = 1000;
const DEPLOY_REASON = /configuration/;

/** @type {Map<string, {calls: FetchedDocument, events: FetchedDocument}>} */
const documentsByService = new Map();

/**
 * Return the charts of a service and their key, or why there are none.
 * @param {import("./cluster.js").Service} service
 */
export function buildCallCharts({ service, agents, slots }) {
  const documents = documentsByService.get(service) ?? { calls: new FetchedDocument(), events: new FetchedDocument() };
  documentsByService.set(service, documents);
  if (cluster.disconnectedSince === null) refresh(documents, service, agents);
  /** @type {Sample[]} */
  const samples = documents.calls.document?.samples ?? [];
  if (!samples.length) {
    const text = documents.calls.error || (documents.calls.document && "No calls are known in the last hour.");
    return text && h("p", { key: "empty", class: "muted note" }, text);
  }
  const marks = listMarks(documents.events);
  const charts = new CallCharts(samples, marks);
  const times = slots === null ? [] : [charts.buildTimes("Wait", "wait"), charts.buildTimes("Work", "work")];
  return [
    h("div", { key: "charts", class: "charts" }, charts.buildCalls(), times, charts.buildBusy()),
    charts.buildKey(),
  ];
}

/**
 * @param {{calls: FetchedDocument, events: FetchedDocument}} documents
 * @param {string} service
 * @param {string[]} agents
 */
function refresh({ calls, events }, service, agents) {
  calls.refresh("calls", { service }, String(Math.floor(getServerTime() / REFRESH_INTERVAL_MS)));
  const members = [...cluster.members.values()].filter(({ agent }) => agents.includes(agent));
  const pids = members.map(({ pid }) => pid).join();
  if (members.length) events.refresh("events", { select: agents, since: "1h", lines: MAX_EVENTS }, pids);
}

/**
 * A process that a change has started is a deploy, and any other but a member's first a restart.
 * @param {FetchedDocument} events
 * @returns {Marks}
 */
function listMarks(events) {
  const starts = listRestarts(events.document?.events ?? []);
  const select = (/** @type {boolean} */ isDeploy) =>
    starts.filter(({ event }) => DEPLOY_REASON.test(event.reason) === isDeploy).map(({ at }) => at);
  return { deploy: select(true), restart: select(false) };
}

class CallCharts {
  /**
   * @param {Sample[]} samples
   * @param {Marks} marks
   */
  constructor(samples, marks) {
    this.samples = samples;
    this.marks = marks;
    const last = samples[samples.length - 1];
    this.start = Date.parse(samples[0].at);
    this.end = Date.parse(last.at) + 1000 * last.for_s;
    /** @type {[number, Sample][]} */
    const middles = samples.map((each) => [Date.parse(each.at) + 500 * each.for_s, each]);
    this.hovered = findHovered(middles);
    this.shown = this.hovered?.[1] ?? last;
  }

  buildCalls() {
    /** @type {(results: string[]) => Measure} */
    const perMinute = (results) => (each) => (60 * addCalls([each], results)) / each.for_s;
    const frame = this.#createFrame([perMinute(RESULTS)], 1);
    // Each area begins at 0, and the next one covers its lower part.
    const areas = RESULTS.map((result, index) =>
      frame.buildArea(this.#listSteps(perMinute(RESULTS.slice(0, index + 1))), `result ${result}`),
    ).toReversed();
    const totals = RESULTS.map((result) => `${addCalls(this.samples, [result])} ${formatState(result)}`);
    const value = h("b", {}, formatNumber(perMinute(RESULTS)(this.shown)));
    return this.#build(frame, "Calls a minute", value, totals.join(", "), areas);
  }

  /**
   * Both charts have the same scale, so that they show where the time has gone.
   * @param {string} title
   * @param {"wait" | "work"} kind
   */
  buildTimes(title, kind) {
    const frame = this.#createFrame([(each) => each.wait_p99_s, (each) => each.work_p99_s], 0.01);
    /** @type {Measure[]} */
    const [median, p99] = [(each) => each[`${kind}_median_s`], (each) => each[`${kind}_p99_s`]];
    const format = (/** @type {number | null} */ seconds) =>
      seconds === null ? MISSING_VALUE : formatDuration(seconds);
    const value = h("span", {}, h("b", {}, format(median(this.shown))), ` · p99 ${format(p99(this.shown))}`);
    const label = `the highest median is ${format(this.#findPeak(median))}, and p99 ${format(this.#findPeak(p99))}`;
    const paths = [
      frame.buildArea(this.#listSteps(p99), "area p99"),
      frame.buildLine(this.#listSteps(median), "curve"),
    ];
    return this.#build(frame, `${title}, s`, value, label, paths);
  }

  buildBusy() {
    /** @type {Measure[]} */
    const [busy, members] = [(each) => each.busy_members, (each) => each.members];
    const frame = this.#createFrame([busy, members], 1);
    const total = this.shown.members === null ? "" : ` of ${formatNumber(this.shown.members)}`;
    const value = h("span", {}, h("b", {}, formatNumber(this.shown.busy_members, 1)), total);
    const paths = [
      frame.buildLine(
        this.#listSteps(members).filter(([, count]) => count),
        "limit",
      ),
      frame.buildArea(this.#listSteps(busy), "area"),
      frame.buildLine(this.#listSteps(busy), "curve"),
    ];
    return this.#build(frame, "Busy members", value, `at most ${formatNumber(this.#findPeak(busy), 1)}`, paths);
  }

  /** Return the colours of the results with their calls, of the whole time or else under the pointer, and the marks. */
  buildKey() {
    const counted = this.hovered ? [this.shown] : this.samples;
    const results = RESULTS.filter((result) => addCalls(this.samples, [result]));
    const marks = Object.entries(this.marks).filter(([, times]) => times.some((at) => at >= this.start));
    /** @type {(kind: string, text: string) => import("./dom.js").View} */
    const buildEntry = (kind, text) => h("li", { key: kind }, h("i", { class: kind }), text);
    return h(
      "ul",
      { key: "key", class: "key muted" },
      results.map((each) =>
        buildEntry(`result ${each}`, `${formatNumber(addCalls(counted, [each]))} ${formatState(each)}`),
      ),
      this.samples.some((each) => each.wait_p99_s !== null) && [
        buildEntry("curve", "median"),
        buildEntry("p99", "p99"),
      ],
      marks.map(([kind]) => buildEntry(kind, kind)),
    );
  }

  /** @param {Measure} measure */
  #findPeak(measure) {
    return Math.max(...this.samples.map((each) => measure(each) ?? 0));
  }

  /**
   * @param {Measure[]} measures
   * @param {number} minTop
   */
  #createFrame(measures, minTop) {
    return new Frame(this.start, this.end, Math.max(minTop, ...measures.map((each) => this.#findPeak(each))));
  }

  /**
   * Return the corners of a level line over each step. Without calls, that is at 0.
   * @param {Measure} measure
   * @returns {import("./chart.js").Point[]}
   */
  #listSteps(measure) {
    return this.samples.flatMap((each) => {
      const [at, value] = [Date.parse(each.at), measure(each) ?? 0];
      return [
        [at, value],
        [at + 1000 * each.for_s, value],
      ];
    });
  }

  /**
   * @param {Frame} frame
   * @param {string} title
   * @param {import("./dom.js").Child} value
   * @param {string} label
   * @param {import("./dom.js").Item[]} curves
   */
  #build(frame, title, value, label, curves) {
    const marks = Object.entries(this.marks).map(([kind, times]) => frame.buildMarks(times, kind));
    return frame.build({ title, value, label, hoveredAt: this.hovered?.[0], paths: [...curves, ...marks] });
  }
}

/**
 * @param {Sample[]} samples
 * @param {string[]} results
 */
function addCalls(samples, results) {
  return samples.reduce((total, each) => results.reduce((sum, result) => sum + each.calls[result], total), 0);
}
