// A document that a view needs beside the overview. It is fetched again when its version changes.

import { get } from "./api.js";
import { requestDraw } from "./dom.js";

const RETRY_DELAY_MS = 3000;

export class FetchedDocument {
  /** @type {any} The last document of the current request, or null. */
  document = null;
  error = "";
  #request = "";
  #version = "";
  #isFetching = false;
  #retryAt = Infinity;

  /**
   * Fetch the document if it is due, and draw the page when it is there. Until then the previous version stays.
   * @param {string} path
   * @param {import("./api.js").Values} values
   */
  refresh(path, values, version = "") {
    const request = JSON.stringify([path, values]);
    if (request !== this.#request) [this.document, this.error] = [null, ""];
    else if (this.#isFetching || (version === this.#version && performance.now() < this.#retryAt)) return this;
    [this.#request, this.#version, this.#isFetching] = [request, version, true];
    /** @type {(document: any, error: string) => void} */
    const finish = (document, error) => {
      if (request !== this.#request) return;
      [this.document, this.error, this.#isFetching] = [document, error, false];
      this.#retryAt = error ? performance.now() + RETRY_DELAY_MS : Infinity;
      requestDraw();
    };
    get(path, values).then(
      (document) => finish(document, ""),
      (error) => finish(this.document, error.message),
    );
    return this;
  }
}
