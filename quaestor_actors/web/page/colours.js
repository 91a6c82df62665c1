// Reads the codes with which programs colour their output (SGR in ECMA-48). The API has removed all other codes.

/**
 * @typedef {object} Style views.css adapts its colours to the theme.
 * @property {string} [colour]
 * @property {string} [background]
 * @property {boolean} [bold]
 * @property {boolean} [faint]
 * @property {boolean} [italic]
 * @property {boolean} [underlined]
 * @property {boolean} [inverse]
 * @typedef {{start: number, props: import("./dom.js").Props | null}} Run It lasts until the next one starts.
 */

// biome-ignore lint/suspicious/noControlCharactersInRegex: each code begins with one
const CODE = /\x1b\[([0-9;:]*)m/g;
/** One command of a code. Those for 256 colours and for true colour have several numbers. */
const COMMAND = /[345]8;(?:0?5;\d*|0?2(?:;\d*){3});|[^;]*;/g;
/** The rest of a line is plain, because each run is an element. */
const MAX_RUNS = 40;
const BASIC_COLOURS = ["#444", "#d22", "#1a3", "#c90", "#26e", "#b3c", "#0ab", "#bbb"];
const BRIGHT_COLOURS = ["#777", "#f55", "#4e6", "#fd3", "#59f", "#f6f", "#3ee", "#fff"];
/** @type {Record<number, Style>} */
const CHANGES_BY_NUMBER = {
  1: { bold: true },
  2: { faint: true },
  3: { italic: true },
  4: { underlined: true },
  7: { inverse: true },
  22: { bold: false, faint: false },
  23: { italic: false },
  24: { underlined: false },
  27: { inverse: false },
  39: { colour: undefined },
  49: { background: undefined },
};
for (let index = 0; index < 8; index++) {
  CHANGES_BY_NUMBER[30 + index] = { colour: BASIC_COLOURS[index] };
  CHANGES_BY_NUMBER[40 + index] = { background: BASIC_COLOURS[index] };
  CHANGES_BY_NUMBER[90 + index] = { colour: BRIGHT_COLOURS[index] };
  CHANGES_BY_NUMBER[100 + index] = { background: BRIGHT_COLOURS[index] };
}

/**
 * Return a line without its codes, and the runs of one style in it. A style ends with its line.
 * @param {string} line
 */
export function parseColours(line) {
  const runs = /** @type {Run[]} */ ([{ start: 0, props: null }]);
  let style = /** @type {Style} */ ({});
  let codeLength = 0;
  for (const code of line.matchAll(CODE)) {
    const start = code.index - codeLength;
    codeLength += code[0].length;
    if (runs.at(-1)?.start === start) runs.pop();
    if (runs.length === MAX_RUNS) {
      runs.push({ start, props: null });
      break;
    }
    for (const [command] of `${code[1]};`.matchAll(COMMAND)) style = applyCommand(style, command);
    const props = buildProps(style);
    // pytest colours each of its dots.
    if (JSON.stringify(props) !== JSON.stringify(runs.at(-1)?.props)) runs.push({ start, props });
  }
  return { text: line.replace(CODE, ""), runs };
}

/**
 * @param {Style} style
 * @param {string} command With its semicolon.
 * @returns {Style}
 */
function applyCommand(style, command) {
  const [number, mode, ...values] = command.slice(0, -1).split(/[;:]/).map(Number);
  if (number === 0) return {};
  if (number !== 38 && number !== 48) return { ...style, ...CHANGES_BY_NUMBER[number] };
  const colour = mode === 5 ? lookUpColour(values[0]) : `rgb(${values.slice(-3)})`;
  return { ...style, [number === 38 ? "colour" : "background"]: colour };
}

/**
 * Return one of xterm's 256 colours: the 16 named ones, a cube with six levels, and 24 greys.
 * @param {number} index
 */
function lookUpColour(index) {
  if (index < 16) return [...BASIC_COLOURS, ...BRIGHT_COLOURS][index];
  if (index >= 232) return `rgb(${Array(3).fill(8 + 10 * (index - 232))})`;
  const levels = [36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6);
  return `rgb(${levels.map((level) => level && 55 + 40 * level)})`;
}

/** @param {Style} style */
function buildProps({ inverse, ...style }) {
  if (inverse) [style.colour, style.background] = [style.background, style.colour ?? "grey"];
  const classes = Object.entries(style).flatMap(([name, value]) => (value ? name : []));
  if (!classes.length) return null;
  return { class: classes.join(" "), "--colour": style.colour, "--background": style.background };
}
