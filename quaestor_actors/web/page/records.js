// Reads events or log lines for a view: once, or as they come.

import { ApiError, followStream, getLines } from "./api.js";
import { cluster } from "./cluster.js";

/** The time without data after which a stream counts as lost. The server sends something every 15 s. */
const IDLE_TIMEOUT_MS = 40_000;

/** Holds at most one request, and none while the tab is hidden: a browser opens only six connections to one server. */
export class RecordReader {
  /** Why there are no new records; empty if all is well. */
  error = "";
  /** Whether the first answer has yet to come. */
  isLoading = false;
  isLive = false;
  #request = "";
  #connection = new AbortController();
  #answeringHosts = /** @type {string[]} */ ([]);

  /**
   * @param {string} path
   * @param {object} listener
   * @param {() => void} listener.onBegin Called when the records so far are no longer valid.
   * @param {(lines: string[]) => void} listener.onLines Gets lines of JSON, and none when only the state has changed.
   */
  constructor(path, listener) {
    this.path = path;
    this.listener = listener;
  }

  /**
   * Read these records, unless they are being read already.
   * @param {import("./api.js").Values} values
   * @param {boolean} isLive Whether to follow new records.
   * @param {string} version Another version begins anew.
   */
  read(values, isLive, version = "") {
    if (cluster.disconnectedSince !== null) return;
    const hosts = cluster.hosts.filter((each) => each.is_current && each.name !== cluster.host).map(({ name }) => name);
    // A stream that began without a host never gets its records.
    const isHostBack = hosts.some((name) => !this.#answeringHosts.includes(name));
    const request = JSON.stringify([values, isLive, version]);
    if (request === this.#request && !isHostBack) return;
    this.close();
    [this.#request, this.#answeringHosts, this.#connection] = [request, hosts, new AbortController()];
    [this.error, this.isLoading, this.isLive] = ["", true, isLive];
    this.listener.onBegin();
    const { signal } = this.#connection;
    /** @type {(lines: string[], error?: string) => void} */
    const onLines = (lines, error = "") => {
      if (signal.aborted) return;
      [this.error, this.isLoading] = [error, false];
      this.listener.onLines(lines);
    };
    /** @param {unknown} error */
    const onDisconnect = (error) => {
      if (!(error instanceof ApiError)) throw error;
      const isRetried = isLive && !error.isFinal && error.status !== 409;
      onLines([], isRetried ? `${error.message}; trying again…` : error.message);
    };
    if (isLive) followStream(this.path, values, { signal, idleTimeoutMs: IDLE_TIMEOUT_MS, onLines, onDisconnect });
    else getLines(this.path, values, signal).then(onLines, onDisconnect);
  }

  close() {
    this.#connection.abort();
    this.#request = "";
  }
}
