// The live log of the open member. It follows the end, unless the user has scrolled up.

import { follow } from "./api.js";
import { byId, h, render } from "./dom.js";
import { clockTime, decimal } from "./text.js";

const FIRST_LINES = 200;
const MOST_LINES = 1000;
/** In characters. The rest of a line needs a click, because the layout of long lines takes long. */
const LONG_LINE = 1000;
/** The server sends something every 15 s. */
const SILENCE_MS = 40_000;
const PAUSE_MS = 100;
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the colours of a terminal
const COLOURS = /\x1b\[[0-9;]*m/g;

const pane = byId("log");
/** @type {import("./dom.js").View[]} */
let shown = [];
/** Lines of JSON that wait for the next drawing. */
let unread = /** @type {string[]} */ ([]);
let lastKey = 0;
let state = "";
let timer = 0;
let isFollowing = true;

/**
 * Show the log of a member until the signal ends that.
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function followLog(name, signal) {
  [shown, unread, state, isFollowing] = [[], [], "connecting…", true];
  draw();
  follow(
    "logs",
    { select: name, lines: String(FIRST_LINES) },
    {
      signal,
      silenceMs: SILENCE_MS,
      onLines(lines) {
        [unread, state] = [unread.concat(lines).slice(-MOST_LINES), ""];
        timer ||= setTimeout(draw, shown.length ? PAUSE_MS : 0);
      },
      onBreak(error) {
        state = error.status === 409 ? "no output yet" : `${error.message}; trying again…`;
        showState();
      },
    },
  );
}

/** Follow the log if the user is at its end. */
function notePosition() {
  isFollowing = pane.scrollHeight - pane.scrollTop - pane.clientHeight < 24;
  if (unread.length && !timer) draw();
  else showState();
}

function showState() {
  render(byId("log-state"), state || (isFollowing ? "live" : "paused; scroll to the end to continue"));
}

function draw() {
  timer = 0;
  if (isFollowing) {
    shown = shown.concat(unread.map((each) => line(JSON.parse(each)))).slice(-MOST_LINES);
    unread = [];
    render(pane, shown);
    pane.scrollTop = pane.scrollHeight;
  }
  showState();
}

/**
 * @param {{time: string | null, text: string, remarks?: string[]}} entry
 * @returns {import("./dom.js").View}
 */
function line(entry, key = ++lastKey, limit = LONG_LINE) {
  if (entry.remarks) return h("p", { key, class: "remark" }, entry.remarks.join("; "));
  // Of a progress bar, a terminal shows the last state.
  const plain = entry.text.replace(COLOURS, "").replace(/\r$/, "");
  const text = plain.slice(plain.lastIndexOf("\r") + 1);
  const beginning = text.length > limit ? text.slice(0, limit).replace(/\p{Cs}$/u, "") : text;
  const onclick = () => {
    shown = shown.map((each) => (each.props.key === key ? line(entry, key, Infinity) : each));
    pane.focus();
    render(pane, shown);
    notePosition();
  };
  const rest = text.length - beginning.length;
  return h(
    "p",
    { key },
    h("time", {}, entry.time && clockTime(entry.time)),
    h("span", {}, beginning, rest > 0 && h("button", { type: "button", onclick }, `${decimal(rest)} more characters`)),
  );
}

pane.addEventListener("scroll", notePosition);
