// Requests to the API. All addresses are relative, so the page works below any path of a proxy.

const TOKEN = "quaestor.token";
const ANSWER_MS = 45_000;
const RETRY_MS = 1000;

/** The API has refused a request; with the status 0 it has not answered. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {boolean} isOutdated Whether the request had the digest of a plan that has changed.
   */
  constructor(status, message, isOutdated = false) {
    super(message);
    this.status = status;
    this.isOutdated = isOutdated;
  }
}

/** Return the token of this tab, or the one that the browser remembers. */
export function token() {
  return sessionStorage.getItem(TOKEN) ?? localStorage.getItem(TOKEN);
}

/**
 * @param {string} text
 * @param {boolean} isRemembered Whether other tabs get it, also after a restart of the browser.
 */
export function setToken(text, isRemembered) {
  sessionStorage.setItem(TOKEN, text);
  if (isRemembered) localStorage.setItem(TOKEN, text);
}

export function forgetToken() {
  sessionStorage.removeItem(TOKEN);
  localStorage.removeItem(TOKEN);
}

/**
 * Send a request, and return an answer without an error.
 * @param {string} path
 * @param {RequestInit} options
 */
async function send(path, options) {
  // A header has only the letters of Latin-1, and the server compares the bytes of UTF-8.
  const bytes = String.fromCharCode(...new TextEncoder().encode(token() ?? ""));
  const headers = { ...options.headers, Authorization: `Bearer ${bytes}` };
  const answer = await fetch(`v1/${path}`, { ...options, headers, cache: "no-store" }).catch(() => {
    throw new ApiError(0, "the API does not answer");
  });
  if (answer.ok) return answer;
  // The error page of a proxy is no JSON.
  const document = await answer.json().catch(() => ({}));
  const message = document.error ?? `the API answers with the code ${answer.status}`;
  throw new ApiError(answer.status, message, document.is_outdated);
}

/**
 * Return a document.
 * @param {string} path
 * @param {Record<string, string>} values
 */
export async function get(path, values = {}) {
  return (await send(`${path}?${new URLSearchParams(values)}`, { signal: AbortSignal.timeout(ANSWER_MS) })).json();
}

/**
 * Make a change, and return the document about it.
 * @param {string} path
 * @param {Record<string, unknown>} values With `wait`, the answer may take any time.
 */
export async function post(path, values) {
  const signal = values.wait ? null : AbortSignal.timeout(ANSWER_MS);
  return (await send(path, { method: "POST", body: JSON.stringify(values), signal })).json();
}

/**
 * Follow a stream until the signal ends it. After a break it goes on where it was.
 * `EventSource` would do that, but cannot send a token.
 * @param {string} path
 * @param {Record<string, string>} values
 * @param {object} options
 * @param {AbortSignal} options.signal
 * @param {number} options.silenceMs A connection that is silent for so long is dead.
 * @param {(lines: string[]) => void} options.onLines Gets the lines of JSON in each message.
 * @param {(error: ApiError) => void} options.onBreak
 */
export async function follow(path, values, { signal, silenceMs, onLines, onBreak }) {
  const address = `${path}?${new URLSearchParams({ ...values, follow: "true" })}`;
  let place = "";
  while (!signal.aborted) {
    let reason = new ApiError(0, "the API does not answer");
    try {
      for await (const message of messages(address, place, signal, silenceMs)) {
        place = message.id;
        onLines(message.lines);
      }
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      reason = error;
    }
    if (!signal.aborted) onBreak(reason);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * Yield the server-sent events of one connection.
 * @param {string} address
 * @param {string} place
 * @param {AbortSignal} signal
 * @param {number} silenceMs
 */
async function* messages(address, place, signal, silenceMs) {
  const connection = new AbortController();
  const close = () => connection.abort();
  signal.addEventListener("abort", close);
  let watchdog = setTimeout(close, silenceMs);
  try {
    const headers = { Accept: "text/event-stream", ...(place ? { "Last-Event-ID": place } : {}) };
    const answer = await send(address, { headers, signal: connection.signal });
    const reader = /** @type {ReadableStream} */ (answer.body).pipeThrough(new TextDecoderStream()).getReader();
    /** @type {string[]} */
    let lines = [];
    let rest = "";
    for (;;) {
      const { value } = await reader.read().catch(() => ({ value: undefined }));
      if (value === undefined || signal.aborted) return;
      clearTimeout(watchdog);
      watchdog = setTimeout(close, silenceMs);
      const fields = value.split("\n");
      fields[0] = rest + fields[0];
      rest = fields.pop() ?? "";
      for (const field of fields) {
        if (field.startsWith("data: ")) lines.push(field.slice("data: ".length));
        // The server ends each message with its id.
        if (field.startsWith("id: ")) {
          yield { id: field.slice("id: ".length), lines };
          lines = [];
        }
      }
    }
  } finally {
    clearTimeout(watchdog);
    signal.removeEventListener("abort", close);
    close();
  }
}
