// Formats numbers, times and users' text for display.

export const MISSING_VALUE = "–";

// Control characters, and invisible ones that reverse the direction of a text or hide in a name.
const UNPRINTABLE = /(?![\t\n])[\p{Cc}\p{Cs}\u200b\u2028\u2029\u202a-\u202e\u2060\u2066-\u2069\ufeff]/gu;

let clockAheadMs = 0;
let utcOffsetS = 0;

/**
 * Return a text in which escapes replace control characters, as in the output of commands.
 * @param {string} text
 */
export function escapeUnprintable(text) {
  return text.replace(UNPRINTABLE, (character) => {
    const code = character.charCodeAt(0).toString(16);
    return code.length <= 2 ? `\\x${code.padStart(2, "0")}` : `\\u${code}`;
  });
}

/**
 * Use the clock and the zone of the server from now on. Its logs and reasons have these times.
 * @param {string} time
 * @param {number} offsetS
 */
export function setClock(time, offsetS) {
  clockAheadMs = Date.parse(time) - Date.now();
  utcOffsetS = offsetS;
}

/** Return the server's time, in milliseconds since the epoch. */
export function getServerTime() {
  return Date.now() + clockAheadMs;
}

/**
 * Return a time in the server's zone in ISO 8601, as the API takes it.
 * @param {string | number} time
 * @param {0 | 3} digits Those after the point of the seconds.
 */
export function formatIsoTime(time, digits = 0) {
  const local = new Date(new Date(time).getTime() + utcOffsetS * 1000).toISOString();
  return local.slice(0, digits ? 23 : 19) + (utcOffsetS ? `${utcOffsetS < 0 ? "-" : "+"}${formatOffset()}` : "Z");
}

/** @param {string | number} time */
export function formatTimeOfDay(time) {
  return formatIsoTime(time).slice(11, 19);
}

/**
 * Return the date of a time, or `Today`.
 * @param {string | number} time
 */
export function formatDay(time) {
  const [day, today] = [time, getServerTime()].map((each) => formatIsoTime(each).slice(0, 10));
  return day === today ? "Today" : day;
}

/**
 * Return a time of day, with the date if it is not today.
 * @param {string | number} time
 */
export function formatTime(time) {
  return `${formatDay(time)} ${formatTimeOfDay(time)}`.replace("Today ", "");
}

function formatOffset() {
  return new Date(Math.abs(utcOffsetS) * 1000).toISOString().slice(11, 16);
}

/** Return the name of the server's zone: `UTC+01:00`. */
export function formatZone() {
  return utcOffsetS ? `UTC${utcOffsetS < 0 ? "−" : "+"}${formatOffset()}` : "UTC";
}

/**
 * Return the time since a moment in one unit, so that it seldom changes.
 * @param {string} since
 */
export function formatAge(since) {
  return formatDuration(Math.max(0, Math.floor((getServerTime() - Date.parse(since)) / 1000)));
}

/**
 * Return a duration in one unit.
 * @param {number} seconds
 */
export function formatDuration(seconds) {
  if (seconds < 60) return `${Number(seconds.toFixed(seconds < 1 ? 2 : seconds < 10 ? 1 : 0))} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 2 * 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

const NUMBER_FORMATS = [0, 1, 2].map(
  (digits) => new Intl.NumberFormat("en", { minimumFractionDigits: digits, maximumFractionDigits: digits }),
);

/**
 * Return a number that may be missing, with up to two digits after the point.
 * @param {number | null | undefined} value
 */
export function formatNumber(value, digits = 0) {
  return value === null || value === undefined ? MISSING_VALUE : NUMBER_FORMATS[digits].format(value);
}

/**
 * Return an error rate that may be missing.
 * @param {number | null | undefined} rate From 0 to 1.
 */
export function formatPercent(rate) {
  return typeof rate === "number" ? `${formatNumber(100 * rate, rate > 0 && rate < 0.1 ? 1 : 0)}%` : MISSING_VALUE;
}

/**
 * Return bytes as MiB. One unit for all keeps a column comparable.
 * @param {number | null | undefined} bytes
 */
export function formatMebibytes(bytes) {
  return formatNumber(bytes === null || bytes === undefined ? null : bytes / 2 ** 20, 1);
}

/**
 * Return a number with its noun: `1 member`, `2 members`.
 * @param {number} count
 * @param {string} noun
 */
export function formatCount(count, noun) {
  return `${formatNumber(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/**
 * Return the name of a state with spaces for its underscores.
 * @param {string} state
 */
export function formatState(state) {
  return state.replaceAll("_", " ");
}

/**
 * Return the regular expression that matches just this text.
 * @param {string} text
 */
export function escapePattern(text) {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
}

/** Compare names so that `Worker/2` comes before `Worker/10`. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;
