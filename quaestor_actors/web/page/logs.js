// The view of the logs: the merged output of members, with a search, a time range and a download.

import { notify } from "./actions.js";
import { bindFormToAddress, buildUrl, getAddress, quoteSelector, splitSelectors } from "./address.js";
import { ApiError, getLines } from "./api.js";
import { cluster } from "./cluster.js";
import { getElement, saveFile } from "./dom.js";
import { LogPane } from "./log.js";
import { escapePattern, formatIsoTime, formatNumber, getServerTime } from "./text.js";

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
  pane.show(query, {
    isLive,
    version: String(memberCount),
    emptyText: query.grep ? "No line matches." : "There are no lines.",
    hasNames: true,
    buildContextUrl: query.grep ? buildContextUrl : undefined,
    // A browser may take for ever over a regular expression that the server does not.
    highlight:
      query.grep && query.fixed_strings
        ? new RegExp(escapePattern(query.grep), query.ignore_case ? "gi" : "g")
        : undefined,
  });
}

export function closeLogs() {
  pane.close();
}

/**
 * Return the URL of the lines around a found one.
 * @param {string} member
 * @param {number} at
 */
function buildContextUrl(member, at) {
  return buildUrl({ view: "logs", select: quoteSelector(member), until: formatIsoTime(at + CONTEXT_MS) });
}

async function download() {
  const button = getElement("download");
  if (button.ariaDisabled) return;
  button.ariaDisabled = "true";
  try {
    const values = { ...readQuery(), limit: MAX_DOWNLOADED_LINES, style: "plain" };
    /** @type {import("./log.js").Line[]} */
    const all = (await getLines("logs", values)).map((each) => JSON.parse(each));
    const lines = all.filter((each) => !each.remarks);
    saveFile(
      `${cluster.name}-${formatIsoTime(getServerTime()).slice(0, 19).replaceAll(":", "")}.log`,
      lines.map(({ time, member, text }) => `${time ?? "-"} ${member} | ${text}\n`),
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
