// The live log of the open member. It follows the end, unless the user has scrolled up.

import { followStream } from "./api.js";
import { getElement, h, render } from "./dom.js";
import { formatNumber, formatTime } from "./text.js";

const INITIAL_LINES = 200;
const MAX_LINES = 1000;
/** The number of characters that a line shows until a click expands it. The layout of long lines is slow. */
const MAX_LINE_LENGTH = 1000;
/** The time without data after which the stream counts as lost. The server sends something every 15 s. */
const IDLE_TIMEOUT_MS = 40_000;
const DRAW_DELAY_MS = 100;
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the colours of a terminal
const COLOURS = /\x1b\[[0-9;]*m/g;

const pane = getElement("log");
/** @type {import("./dom.js").View[]} */
let lineViews = [];
/** The lines of JSON that are not rendered yet. */
let pendingLines = /** @type {string[]} */ ([]);
let lastKey = 0;
let connectionState = "";
let drawTimer = 0;
let isFollowing = true;

/**
 * Show the log of a member until the signal aborts.
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function followLog(name, signal) {
  [lineViews, pendingLines, connectionState, isFollowing] = [[], [], "connecting…", true];
  draw();
  followStream(
    "logs",
    { select: name, lines: String(INITIAL_LINES) },
    {
      signal,
      idleTimeoutMs: IDLE_TIMEOUT_MS,
      onLines(lines) {
        [pendingLines, connectionState] = [pendingLines.concat(lines).slice(-MAX_LINES), ""];
        drawTimer ||= setTimeout(draw, lineViews.length ? DRAW_DELAY_MS : 0);
      },
      onDisconnect(error) {
        connectionState = error.status === 409 ? "no output yet" : `${error.message}; trying again…`;
        showState();
      },
    },
  );
}

/** Follow the log if the user is at its end. */
function onScroll() {
  isFollowing = pane.scrollHeight - pane.scrollTop - pane.clientHeight < 24;
  if (pendingLines.length && !drawTimer) draw();
  else showState();
}

function showState() {
  render(getElement("log-state"), connectionState || (isFollowing ? "live" : "paused; scroll to the end to continue"));
}

function draw() {
  drawTimer = 0;
  if (isFollowing) {
    lineViews = lineViews.concat(pendingLines.map((each) => buildLine(JSON.parse(each)))).slice(-MAX_LINES);
    pendingLines = [];
    render(pane, lineViews);
    pane.scrollTop = pane.scrollHeight;
  }
  showState();
}

/**
 * @param {{time: string | null, text: string, remarks?: string[]}} entry
 * @returns {import("./dom.js").View}
 */
function buildLine(entry, key = ++lastKey, limit = MAX_LINE_LENGTH) {
  if (entry.remarks) return h("p", { key, class: "remark" }, entry.remarks.join("; "));
  // Like a terminal, show only the last state of a progress bar.
  const plain = entry.text.replace(COLOURS, "").replace(/\r$/, "");
  const text = plain.slice(plain.lastIndexOf("\r") + 1);
  const beginning = text.length > limit ? text.slice(0, limit).replace(/\p{Cs}$/u, "") : text;
  const onclick = () => {
    lineViews = lineViews.map((each) => (each.props.key === key ? buildLine(entry, key, Infinity) : each));
    pane.focus();
    render(pane, lineViews);
    onScroll();
  };
  const hiddenLength = text.length - beginning.length;
  return h(
    "p",
    { key },
    h("time", {}, entry.time && formatTime(entry.time)),
    h(
      "span",
      {},
      beginning,
      hiddenLength > 0 && h("button", { type: "button", onclick }, `${formatNumber(hiddenLength)} more characters`),
    ),
  );
}

pane.addEventListener("scroll", onScroll);
