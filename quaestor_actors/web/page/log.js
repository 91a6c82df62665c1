// A pane with the lines of a log. It follows their end, unless the user has scrolled up.

import { cluster } from "./cluster.js";
import { parseColours } from "./colours.js";
import { getElement, h, measureWidestText, render, requestDraw } from "./dom.js";
import { computeEventsVersion } from "./events.js";
import { FetchedDocument } from "./fetched.js";
import { RecordReader } from "./records.js";
import { listRestarts, placeRestarts } from "./restarts.js";
import { formatNumber, formatTime } from "./text.js";

/**
 * @typedef {{time: string | null, member: string, text: string, is_error?: boolean, remarks?: string[]}} Line
 * @typedef {{member: string, at: number, view: import("./dom.js").View}} Row `at` is NaN for a line without a time.
 * @typedef {object} Options
 * @property {boolean} isLive Whether new lines follow.
 * @property {string} emptyText What the pane says if there are no lines.
 * @property {string} [version] Another version reads the lines again.
 * @property {boolean} [hasNames] Whether each line names its member.
 * @property {(member: string, at: number) => string} [buildContextUrl] Where the time of a line leads.
 * @property {RegExp} [highlight] Has the flag `g`.
 */

const MAX_LINES = 1000;
/** The number of characters that a line shows until a click expands it. The layout of long lines is slow. */
const MAX_LINE_LENGTH = 1000;
const MAX_EVENTS = 1000;
const MAX_REMARKS = 3;
const DRAW_DELAY_MS = 100;
/** Neighbours differ most. Red is left to errors. */
const MEMBER_HUES = [255, 145, 325, 65, 200, 290, 110, 355];

/** In the order of their first lines, so that few members never share a colour. */
const huesByMember = /** @type {Map<string, number>} */ (new Map());

export class LogPane {
  #pane;
  #stateElement;
  #remarksElement;
  #reader;
  #options = /** @type {Options} */ ({ isLive: false, emptyText: "" });
  #rows = /** @type {Row[]} */ ([]);
  /** Those that have had a line. */
  #members = /** @type {Set<string>} */ (new Set());
  #events = new FetchedDocument();
  #drawnEvents = null;
  /** The lines of JSON that are not rendered yet. */
  #pendingLines = /** @type {string[]} */ ([]);
  #remarks = /** @type {string[]} */ ([]);
  #lastKey = 0;
  #drawTimer = 0;
  isAtEnd = true;

  /** @param {string} id That of the pane. With `-state` and `-remarks`, it names the elements for those. */
  constructor(id) {
    this.#pane = getElement(id);
    this.#stateElement = getElement(`${id}-state`);
    this.#remarksElement = getElement(`${id}-remarks`);
    this.#pane.addEventListener("scroll", () => this.#onScroll());
    this.#reader = new RecordReader("logs", {
      onBegin: () => {
        [this.#rows, this.#pendingLines, this.#remarks, this.isAtEnd] = [[], [], [], true];
        this.#members.clear();
        this.#draw();
      },
      onLines: (lines) => {
        // Remarks come first, and must outlast a flood of lines. Only their JSON ends with a list.
        const isRemark = (/** @type {string} */ line) => line.endsWith("]}");
        const remarks = lines.filter(isRemark).flatMap((each) => JSON.parse(each).remarks);
        this.#remarks = [...new Set([...this.#remarks, ...remarks])].slice(-MAX_REMARKS);
        this.#pendingLines = this.#pendingLines.concat(lines.filter((each) => !isRemark(each))).slice(-MAX_LINES);
        this.#drawTimer ||= setTimeout(() => this.#draw(), this.#rows.length ? DRAW_DELAY_MS : 0);
      },
    });
  }

  /**
   * Show the newest lines that the API has for these values.
   * @param {import("./api.js").Values} values
   * @param {Options} options
   */
  show(values, options) {
    this.#options = options;
    this.#reader.read({ ...values, limit: MAX_LINES, style: "marked" }, options.isLive, options.version);
    const members = [...this.#members].filter((name) => !cluster.members.get(name)?.job);
    // A pane that stands still gets no later restarts.
    const isFollowing = options.isLive && this.isAtEnd;
    if (members.length && cluster.disconnectedSince === null) {
      // With `since=10m`, a mark would go while its lines stay.
      const { select, until } = values;
      const version = isFollowing ? computeEventsVersion(members) : `line ${this.#lastKey}`;
      this.#events.refresh("events", { select, until, lines: MAX_EVENTS }, version);
    }
    if (this.#events.document !== this.#drawnEvents && !this.#drawTimer) this.#draw();
    else this.#showState();
  }

  close() {
    this.#reader.close();
  }

  #onScroll() {
    this.isAtEnd = this.#pane.scrollHeight - this.#pane.scrollTop - this.#pane.clientHeight < 24;
    if (this.#pendingLines.length && !this.#drawTimer) this.#draw();
    else this.#showState();
  }

  #showState() {
    const { isLoading, isLive, error } = this.#reader;
    const count = this.#rows.length;
    const amount = count === MAX_LINES ? `the newest ${formatNumber(count)} lines` : "";
    const live = isLive && !error && (this.isAtEnd ? "live" : "paused; scroll to the end to continue");
    render(this.#stateElement, isLoading ? "reading…" : [amount, live].filter(Boolean).join(" · "));
    const eventsError = count > 0 && this.#events.error && `restarts are not marked: ${this.#events.error}`;
    const remarks = [...this.#remarks, error || eventsError].filter(Boolean);
    render(
      this.#remarksElement,
      remarks.map((each) => h("p", {}, each)),
    );
  }

  #draw() {
    this.#drawTimer = 0;
    this.#showState();
    if (!this.isAtEnd) return;
    const memberCount = this.#members.size;
    for (const each of this.#pendingLines) this.#addRow(JSON.parse(each));
    [this.#rows, this.#pendingLines] = [this.#rows.slice(-MAX_LINES), []];
    // The next call of `show` fetches their events.
    if (this.#members.size > memberCount) requestDraw();
    this.#renderRows();
    this.#showState();
    this.#pane.scrollTop = this.#pane.scrollHeight;
  }

  #renderRows() {
    const views = this.#rows.map(({ view }) => view);
    this.#drawnEvents = this.#events.document;
    const marks = placeRestarts(listRestarts(this.#events.document?.events ?? []), this.#rows);
    for (const mark of marks.reverse()) views.splice(mark.index, 0, this.#buildRestart(mark));
    if (this.#options.hasNames) {
      const names = new Set(this.#rows.map(({ member }) => member));
      this.#pane.style.setProperty("--name", `${measureWidestText(this.#pane, names)}px`);
    }
    const isEmpty = !views.length && !this.#reader.isLoading && !this.#reader.error;
    const emptyText = this.#remarks.length ? "No lines have come." : this.#options.emptyText;
    render(this.#pane, isEmpty ? h("div", { class: "empty" }, emptyText) : views);
  }

  /** @param {Line} line */
  #addRow({ time, member, text, is_error }) {
    const at = Date.parse(time ?? "");
    const previous = this.#rows.at(-1);
    const isContinued = previous?.member === member && previous.at === at;
    const classes = [is_error && "error", isContinued && "continued"].filter(Boolean);
    const props = { key: ++this.#lastKey, class: classes.join(" ") || null };
    /** @type {(limit: number) => import("./dom.js").View} */
    const build = (limit) =>
      h("p", props, this.#buildPrefix(member, at), buildText(text, limit, expand, this.#options.highlight));
    const expand = () => {
      row.view = build(Infinity);
      this.#pane.focus();
      this.#renderRows();
      this.#onScroll();
    };
    const row = { member, at, view: build(MAX_LINE_LENGTH) };
    this.#rows.push(row);
    this.#members.add(member);
  }

  /** @param {ReturnType<typeof placeRestarts>[number]} mark */
  #buildRestart({ member, event, count }) {
    const title = count > 1 ? `${formatNumber(count)} restarts, the last` : "Restart";
    return h(
      "div",
      { key: `${member} ${event.at}`, class: "restart" },
      this.#buildPrefix(member, Date.parse(event.at)),
      h("em", {}, h("strong", {}, `${title}: `), event.reason),
    );
  }

  /**
   * @param {string} member
   * @param {number} at
   */
  #buildPrefix(member, at) {
    const { hasNames, buildContextUrl } = this.#options;
    const time = at ? formatTime(at) : "";
    const href = time && buildContextUrl?.(member, at);
    const link = href && h("a", { href, title: "Show all lines of this member up to here" }, time);
    return [h("time", {}, link || time), hasNames && h("b", { "--hue": chooseHue(member) }, member)];
  }
}

/** @param {string} member */
function chooseHue(member) {
  if (!huesByMember.has(member)) huesByMember.set(member, MEMBER_HUES[huesByMember.size % MEMBER_HUES.length]);
  return huesByMember.get(member);
}

/**
 * Return the text of a line in its colours. A match may span several of them.
 * @param {string} line
 * @param {number} limit The number of characters to show.
 * @param {() => void} onclick Shows the others.
 * @param {RegExp} [highlight]
 */
function buildText(line, limit, onclick, highlight) {
  const { text, runs } = parseColours(line);
  const shown = text.length > limit ? text.slice(0, limit).replace(/\p{Cs}$/u, "") : text;
  /** @type {(from: number, to: number) => import("./dom.js").Item[]} */
  const buildRange = (from, to) =>
    runs.map(({ start, props }, index) => {
      const piece = shown.slice(Math.max(from, start), Math.min(to, runs[index + 1]?.start ?? to));
      return piece && props ? h("samp", props, piece) : piece;
    });
  const pieces = /** @type {import("./dom.js").Item[]} */ ([]);
  let end = 0;
  for (const match of highlight ? shown.matchAll(highlight) : []) {
    pieces.push(...buildRange(end, match.index));
    end = match.index + match[0].length;
    pieces.push(h("mark", {}, buildRange(match.index, end)));
  }
  const hiddenLength = text.length - shown.length;
  return h(
    "span",
    {},
    pieces,
    buildRange(end, shown.length),
    hiddenLength > 0 && h("button", { type: "button", onclick }, `${formatNumber(hiddenLength)} more characters`),
  );
}
