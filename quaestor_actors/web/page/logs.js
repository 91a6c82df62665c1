// The view of the logs: the merged output of members, with a search, a time range and a download.

import { notify } from "./actions.js";
import { bindFormToAddress, buildUrl, getAddress, splitSelectors } from "./address.js";
import { ApiError, getLines } from "./api.js";
import { cluster } from "./cluster.js";
import { getElement, h, saveFile } from "./dom.js";
import { cleanLine, LogPane } from "./log.js";
import { formatIsoTime, formatNumber, formatTime, getServerTime } from "./text.js";

const MAX_DOWNLOADED_LINES = 100_000;
/** The time after a found line up to which its link shows the log. */
const CONTEXT_MS = 2000;

const pane = new LogPane("merged-log");
const fillForm = bindFormToAddress(getElement("logs-form"), "logs", closeLogs);
let memberCount = 0;

/** Return the parameters of the API for the lines that the address names. */
function readQuery() {
  const address = getAddress();
  const grep = address.get("grep");
  return {
    select: splitSelectors(address.get("select")),
    since: address.get("since"),
    until: address.get("until"),
    grep,
    fixed_strings: Boolean(grep) && address.get("regex") !== "true",
    ignore_case: Boolean(grep) && address.get("case") !== "true",
  };
}

export function showLogs() {
  fillForm();
  const query = readQuery();
  const isLive = !query.until && getAddress().get("follow") !== "false";
  getElement("follow").toggleAttribute("disabled", Boolean(query.until));
  // A stream has only the members of its start. Nobody who reads further up loses the place for a new one.
  if (isLive && pane.isAtEnd) memberCount = cluster.members.size;
  const longestName = Math.max(...cluster.names.map((each) => each.length), 0);
  getElement("merged-log").style.setProperty("--name", `${longestName}ch`);
  pane.show(query, {
    isLive,
    version: String(memberCount),
    emptyText: query.grep ? "No line matches." : "There are no lines.",
    buildPrefix: (line) => buildPrefix(line, Boolean(query.grep)),
    // A browser may take for ever over a regular expression that the server does not.
    highlight: query.grep && query.fixed_strings ? buildTextPattern(query.grep, query.ignore_case) : undefined,
  });
}

export function closeLogs() {
  pane.close();
}

/**
 * @param {string} text
 * @param {boolean} ignoresCase
 */
function buildTextPattern(text, ignoresCase) {
  return new RegExp(`(${text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, ignoresCase ? "i" : "");
}

/**
 * Return the time and the member of a line. The time of a found line leads to the lines around it.
 * @param {import("./log.js").Line} line
 * @param {boolean} isFound
 */
function buildPrefix({ time, member }, isFound) {
  const text = time && formatTime(time);
  const href = time && buildUrl({ view: "logs", select: member, until: formatIsoTime(Date.parse(time) + CONTEXT_MS) });
  const link = isFound && href && h("a", { href, title: "Show all lines of this member up to here" }, text);
  return [h("time", {}, link || text), h("b", {}, member)];
}

async function download() {
  const button = getElement("download");
  if (button.ariaDisabled) return;
  button.ariaDisabled = "true";
  try {
    const values = { ...readQuery(), limit: MAX_DOWNLOADED_LINES };
    /** @type {import("./log.js").Line[]} */
    const all = (await getLines("logs", values)).map((each) => JSON.parse(each));
    const lines = all.filter((each) => !each.remarks);
    saveFile(
      `${cluster.name}-${formatIsoTime(getServerTime()).slice(0, 19).replaceAll(":", "")}.log`,
      lines.map(({ time, member, text }) => `${time ?? "-"} ${member} | ${cleanLine(text)}\n`),
    );
    const limit = `the file has the newest ${formatNumber(MAX_DOWNLOADED_LINES)} lines; a time range gets earlier ones`;
    const remarks = [...all.flatMap((each) => each.remarks ?? []), ...(lines.length < values.limit ? [] : [limit])];
    if (remarks.length) notify(`Download: ${remarks.join("; ")}`, true);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    notify(`Download: ${error.message}`, true);
  } finally {
    button.ariaDisabled = null;
  }
}

getElement("download").addEventListener("click", download);
