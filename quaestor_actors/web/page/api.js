// Requests to the API. All addresses are relative, so the page works below any path of a proxy.

// One proxy may serve several clusters, and none must get the token of another.
const TOKEN_KEY = location.pathname === "/" ? "quaestor.token" : `quaestor.token ${location.pathname}`;
const REQUEST_TIMEOUT_MS = 45_000;
const RETRY_DELAY_MS = 1000;

/** @typedef {Record<string, string | string[] | number | boolean | null>} Values Empty and false ones are not sent. */

/** A request that the API has refused. The status is 0 if the API has not answered. */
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

  /** Whether the same request can never succeed. */
  get isFinal() {
    return this.status === 400 || this.status === 403;
  }
}

/** Return the token of this tab, or the one that the browser remembers. */
export function getToken() {
  return sessionStorage.getItem(TOKEN_KEY) ?? localStorage.getItem(TOKEN_KEY);
}

/**
 * @param {string} text
 * @param {boolean} isRemembered Whether other tabs get the token, also after a restart of the browser.
 */
export function setToken(text, isRemembered) {
  sessionStorage.setItem(TOKEN_KEY, text);
  if (isRemembered) localStorage.setItem(TOKEN_KEY, text);
}

export function forgetToken() {
  sessionStorage.removeItem(TOKEN_KEY);
  localStorage.removeItem(TOKEN_KEY);
}

/**
 * Send a request, and return the response. Throw an `ApiError` if it fails.
 * @param {string} path
 * @param {RequestInit} options
 */
async function sendRequest(path, options) {
  // A header has only the characters of Latin-1, and the server compares the bytes of UTF-8.
  const bytes = String.fromCharCode(...new TextEncoder().encode(getToken() ?? ""));
  // `Authorization` is left to a proxy's own login.
  const headers = { ...options.headers, "Quaestor-Token": bytes };
  // `fetch` refuses a URL that is relative to one with a user and a password.
  const url = new URL(`v1/${path}`, location.origin + location.pathname);
  const response = await fetch(url, { ...options, headers, cache: "no-store" }).catch(() => {
    throw new ApiError(0, "the API does not answer");
  });
  if (response.ok) return response;
  // The error page of a proxy is no JSON.
  const document = await response.json().catch(() => ({}));
  if (!document.error) throw new ApiError(0, `a proxy answers with the code ${response.status} in place of the API`);
  throw new ApiError(response.status, document.error, document.is_outdated);
}

/**
 * @param {string} path
 * @param {Values} values
 */
function appendQuery(path, values) {
  const pairs = Object.entries(values).flatMap(([name, value]) =>
    [value].flat().flatMap((each) => (each ? [[name, String(each)]] : [])),
  );
  return `${path}?${new URLSearchParams(pairs)}`;
}

/**
 * Fetch a JSON document.
 * @param {string} path
 * @param {Values} values
 */
export async function get(path, values = {}) {
  return (await sendRequest(appendQuery(path, values), { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) })).json();
}

/**
 * Fetch lines of JSON.
 * @param {string} path
 * @param {Values} values
 * @param {AbortSignal} [signal]
 */
export async function getLines(path, values, signal) {
  const text = await (await sendRequest(appendQuery(path, values), { signal })).text().catch(() => {
    throw new ApiError(0, "the connection has ended in the middle of the answer");
  });
  return text.split("\n").filter((each) => each.trim());
}

/**
 * Request a change, and return the JSON document with its result.
 * @param {string} path
 * @param {Record<string, unknown>} values With `wait`, the answer may take any time.
 */
export async function post(path, values) {
  const signal = values.wait ? null : AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  return (await sendRequest(path, { method: "POST", body: JSON.stringify(values), signal })).json();
}

/**
 * Follow a stream until the signal aborts. After a lost connection, continue behind the last message.
 * `EventSource` would do that, but cannot send a token.
 * @param {string} path
 * @param {Values} values
 * @param {object} options
 * @param {AbortSignal} options.signal
 * @param {number} options.idleTimeoutMs The time without data after which a connection counts as lost.
 * @param {(lines: string[]) => void} options.onLines Gets the lines of JSON in each message.
 * @param {(error: ApiError) => void} options.onDisconnect
 */
export async function followStream(path, values, { signal, idleTimeoutMs, onLines, onDisconnect }) {
  const url = appendQuery(path, { ...values, follow: true });
  let lastEventId = "";
  while (!signal.aborted) {
    let reason = new ApiError(0, "the API does not answer");
    try {
      for await (const message of readMessages(url, lastEventId, signal, idleTimeoutMs)) {
        lastEventId = message.id;
        onLines(message.lines);
      }
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      reason = error;
    }
    if (!signal.aborted) onDisconnect(reason);
    if (reason.isFinal) return;
    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY_MS));
  }
}

/**
 * Yield the server-sent events of one connection.
 * @param {string} url
 * @param {string} lastEventId
 * @param {AbortSignal} signal
 * @param {number} idleTimeoutMs
 */
async function* readMessages(url, lastEventId, signal, idleTimeoutMs) {
  const connection = new AbortController();
  const close = () => connection.abort();
  signal.addEventListener("abort", close);
  let watchdog = setTimeout(close, idleTimeoutMs);
  try {
    const headers = { Accept: "text/event-stream", ...(lastEventId ? { "Last-Event-ID": lastEventId } : {}) };
    const response = await sendRequest(url, { headers, signal: connection.signal });
    const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
    /** @type {string[]} */
    let lines = [];
    let partialLine = "";
    for (;;) {
      const { value } = await reader.read().catch(() => ({ value: undefined }));
      if (value === undefined || signal.aborted) return;
      clearTimeout(watchdog);
      watchdog = setTimeout(close, idleTimeoutMs);
      const fields = value.split("\n");
      fields[0] = partialLine + fields[0];
      partialLine = fields.pop() ?? "";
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
