// A pane with the lines of a log. It follows their end, unless the user has scrolled up.

import { getElement, h, render } from "./dom.js";
import { RecordReader } from "./records.js";
import { formatNumber, formatTime } from "./text.js";

/**
 * @typedef {{time: string | null, member: string, text: string, remarks?: string[]}} Line
 * @typedef {object} Options
 * @property {boolean} isLive Whether new lines follow.
 * @property {string} emptyText What the pane says if there are no lines.
 * @property {string} [version] Another version reads the lines again.
 * @property {(line: Line) => import("./dom.js").Child} [buildPrefix] Returns the time of a line, and what else leads it.
 * @property {RegExp} [highlight] Has one group, around the whole pattern.
 */

const MAX_LINES = 1000;
/** The number of characters that a line shows until a click expands it. The layout of long lines is slow. */
const MAX_LINE_LENGTH = 1000;
const MAX_REMARKS = 3;
const DRAW_DELAY_MS = 100;
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the colours of a terminal
const COLOURS = /\x1b\[[0-9;]*m/g;

export class LogPane {
  #pane;
  #stateElement;
  #remarksElement;
  #reader;
  #options = /** @type {Options} */ ({ isLive: false, emptyText: "" });
  #lineViews = /** @type {import("./dom.js").View[]} */ ([]);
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
        [this.#lineViews, this.#pendingLines, this.#remarks, this.isAtEnd] = [[], [], [], true];
        this.#draw();
      },
      onLines: (lines) => {
        // Remarks come first, and must outlast a flood of lines. Only their JSON ends with a list.
        const isRemark = (/** @type {string} */ line) => line.endsWith("]}");
        const remarks = lines.filter(isRemark).flatMap((each) => JSON.parse(each).remarks);
        this.#remarks = [...new Set([...this.#remarks, ...remarks])].slice(-MAX_REMARKS);
        this.#pendingLines = this.#pendingLines.concat(lines.filter((each) => !isRemark(each))).slice(-MAX_LINES);
        this.#drawTimer ||= setTimeout(() => this.#draw(), this.#lineViews.length ? DRAW_DELAY_MS : 0);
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
    this.#reader.read({ ...values, limit: MAX_LINES }, options.isLive, options.version);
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
    const count = this.#lineViews.length;
    const amount = count === MAX_LINES ? `the newest ${formatNumber(count)} lines` : "";
    const live = isLive && !error && (this.isAtEnd ? "live" : "paused; scroll to the end to continue");
    render(this.#stateElement, isLoading ? "reading…" : [amount, live].filter(Boolean).join(" · "));
    const remarks = [...this.#remarks, error].filter(Boolean);
    render(
      this.#remarksElement,
      remarks.map((each) => h("p", {}, each)),
    );
  }

  #draw() {
    this.#drawTimer = 0;
    this.#showState();
    if (!this.isAtEnd) return;
    const added = this.#pendingLines.map((each) => this.#buildLine(JSON.parse(each)));
    [this.#lineViews, this.#pendingLines] = [this.#lineViews.concat(added).slice(-MAX_LINES), []];
    const isEmpty = !this.#lineViews.length && !this.#reader.isLoading && !this.#reader.error;
    render(
      this.#pane,
      isEmpty
        ? h("div", { class: "empty" }, this.#remarks.length ? "No lines have come." : this.#options.emptyText)
        : this.#lineViews,
    );
    this.#showState();
    this.#pane.scrollTop = this.#pane.scrollHeight;
  }

  /**
   * @param {Line} line
   * @returns {import("./dom.js").View}
   */
  #buildLine(line, key = ++this.#lastKey, limit = MAX_LINE_LENGTH) {
    const { highlight, buildPrefix = () => h("time", {}, line.time && formatTime(line.time)) } = this.#options;
    const text = cleanLine(line.text);
    const beginning = text.length > limit ? text.slice(0, limit).replace(/\p{Cs}$/u, "") : text;
    const onclick = () => {
      this.#lineViews = this.#lineViews.map((each) =>
        each.props.key === key ? this.#buildLine(line, key, Infinity) : each,
      );
      this.#pane.focus();
      render(this.#pane, this.#lineViews);
      this.#onScroll();
    };
    const pieces = highlight ? beginning.split(highlight) : [beginning];
    const hiddenLength = text.length - beginning.length;
    return h(
      "p",
      { key },
      buildPrefix(line),
      h(
        "span",
        {},
        pieces.map((piece, index) => (index % 2 ? h("mark", {}, piece) : piece)),
        hiddenLength > 0 && h("button", { type: "button", onclick }, `${formatNumber(hiddenLength)} more characters`),
      ),
    );
  }
}

/**
 * Return a line as a terminal shows it: without the codes of colours, and with only the last state of a progress bar.
 * @param {string} text
 */
export function cleanLine(text) {
  const plain = text.replace(COLOURS, "").replace(/\r$/, "");
  return plain.slice(plain.lastIndexOf("\r") + 1);
}
