// The difference between a configuration and the last good one before it.

import { h } from "./dom.js";
import { formatNumber } from "./text.js";

/** @typedef {{number: number, former: number | null, files: string[], links: Record<string, string>}} Entry */

const MAX_LINES = 3000;
/** @type {Record<string, string>} */
const CLASSES_BY_SIGN = { "+": "added", "-": "removed", "@": "muted" };

/**
 * Return the links that point to another release, and the changed lines of the files.
 * @param {{difference: string[], entries: Entry[]}} document The history's document about one configuration.
 * @param {Entry[]} entries The whole history.
 */
export function buildDifference({ difference, entries: [entry] }, entries) {
  const previous = entries.find(({ number }) => number === entry.former);
  if (!previous) return h("p", { class: "empty" }, `The history no longer has configuration ${entry.former}.`);
  const links = Object.entries(entry.links)
    .filter(([link, target]) => previous.links[link] !== target)
    .flatMap(([link, target]) => [
      h("p", { class: "file" }, link),
      previous.links[link] && buildLine(`-${previous.links[link]}`),
      buildLine(`+${target}`),
    ]);
  const directory = entry.files[0]?.replace(/[^/]*$/, "") ?? "";
  const isHeader = (/** @type {number} */ at) =>
    difference[at]?.startsWith("--- ") && difference[at + 2]?.startsWith("@@");
  const lines = difference.slice(0, MAX_LINES).map((line, index) => {
    if (!isHeader(index - 1)) return !isHeader(index) && buildLine(line);
    const path = (line === "+++ /dev/null" ? difference[index - 1] : line).slice("+++ ".length);
    return h("p", { class: "file", title: path }, path.startsWith(directory) ? path.slice(directory.length) : path);
  });
  const more = difference.length - MAX_LINES;
  const remark = more > 0 ? `and ${formatNumber(more)} more lines` : !lines.length && "No line of the files differs.";
  return [...links, ...lines, remark && h("p", { class: "empty" }, remark)];
}

/** @param {string} line */
function buildLine(line) {
  return h("p", { class: CLASSES_BY_SIGN[line[0]] }, line);
}
