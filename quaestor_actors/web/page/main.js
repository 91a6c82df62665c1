// Signs in, follows the overview, and draws the page when it changes.

import { getAddress } from "./address.js";
import { followStream, forgetToken, get, getToken, setToken } from "./api.js";
import { applyOverview, cluster } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { showVerdict } from "./summary.js";
import { formatTime, formatZone, getServerTime } from "./text.js";
import { closeView, describeView, focusSearchField, leaveMember, showView } from "./views.js";

/** The time without data after which the stream counts as lost. The server sends every 3 s; 8 s if its root hangs. */
const IDLE_TIMEOUT_MS = 9000;
const HIDDEN_POLL_INTERVAL_MS = 10_000;
const THEME_KEY = "quaestor.theme";

let connection = new AbortController();
let answeredAt = 0;
let isDrawDue = false;

function draw() {
  isDrawDue = false;
  if (getElement("cluster").hidden) return;
  showVerdict(describeView());
  getElement("cluster").classList.toggle("away", cluster.disconnectedSince !== null);
  render(getElement("clock"), `${formatTime(cluster.disconnectedSince ?? getServerTime())} ${formatZone()}`);
  getElement("sign-out").title = `Signed in as ${cluster.token.name}`;
  if (document.hidden) closeView();
  else showView();
}

function drawSoon() {
  // A hidden tab gets no frames, and its title must stay up to date.
  if (document.hidden) {
    draw();
  } else if (!isDrawDue) {
    isDrawDue = true;
    requestAnimationFrame(draw);
  }
}

/** @param {any} overview */
function onOverview(overview) {
  applyOverview(overview);
  answeredAt = getServerTime();
  getElement("sign-in").hidden = true;
  getElement("cluster").hidden = getElement("views").hidden = getElement("sign-out").hidden = false;
  drawSoon();
}

/** @param {import("./api.js").ApiError} error */
function onDisconnect(error) {
  if (error.status === 401) {
    askForToken("This token is not valid.");
  } else if (getElement("cluster").hidden) {
    render(getElement("verdict"), h("span", {}, `No connection: ${error.message}. Trying again…`));
  } else {
    cluster.disconnectedSince = answeredAt;
    drawSoon();
  }
}

/** Follow the overview. A hidden tab polls instead: a browser opens six connections to one server at most. */
function connect() {
  connection.abort();
  connection = new AbortController();
  const { signal } = connection;
  if (getToken() === null) return;
  if (document.hidden) {
    const poll = () =>
      get("overview").then(
        (overview) => signal.aborted || onOverview(overview),
        (error) => signal.aborted || onDisconnect(error),
      );
    const timer = setInterval(poll, HIDDEN_POLL_INTERVAL_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    poll();
  } else {
    const onLines = (/** @type {string[]} */ lines) => {
      for (const each of lines) onOverview(JSON.parse(each));
    };
    followStream("overview", {}, { signal, idleTimeoutMs: IDLE_TIMEOUT_MS, onLines, onDisconnect });
  }
  drawSoon();
}

/** @param {string} refusal */
function askForToken(refusal) {
  connection.abort();
  forgetToken();
  getElement("cluster").hidden = getElement("views").hidden = getElement("sign-out").hidden = true;
  getElement("sign-in").hidden = false;
  getElement("top").className = "";
  document.title = "quaestor";
  closeView();
  render(getElement("verdict"));
  render(getElement("clock"));
  render(getElement("refusal"), refusal);
  getElement("token").focus();
}

/** Store the token of a URL from `quaestor api --page`, and remove it from the URL; return whether there was one. */
function moveLinkedTokenToStorage() {
  const values = getAddress();
  const linkedToken = values.get("token");
  if (linkedToken === null) return false;
  setToken(linkedToken, false);
  values.delete("token");
  history.replaceState(null, "", `${location.pathname}${values.size ? `#${values}` : ""}`);
  return true;
}

const darkSchemeQuery = matchMedia("(prefers-color-scheme: dark)");

function isDark() {
  return (localStorage.getItem(THEME_KEY) ?? (darkSchemeQuery.matches ? "dark" : "light")) === "dark";
}

function showTheme() {
  document.documentElement.style.colorScheme = isDark() ? "dark" : "light";
  render(getElement("theme"), isDark() ? "Light" : "Dark");
  getElement("theme").setAttribute("aria-label", isDark() ? "Light theme" : "Dark theme");
}

getElement("theme").addEventListener("click", () => {
  // A choice that agrees with the system follows the system again.
  if (isDark() === darkSchemeQuery.matches) localStorage.setItem(THEME_KEY, isDark() ? "light" : "dark");
  else localStorage.removeItem(THEME_KEY);
  showTheme();
});
darkSchemeQuery.addEventListener("change", showTheme);

getElement("sign-in").addEventListener("submit", (event) => {
  event.preventDefault();
  const [field, remember] = /** @type {HTMLInputElement[]} */ ([getElement("token"), getElement("remember")]);
  setToken(field.value.trim(), remember.checked);
  field.value = "";
  render(getElement("refusal"));
  connect();
});
getElement("sign-out").addEventListener("click", () => {
  forgetToken();
  // Reload, so that no data of the cluster stays in the page.
  location.replace(location.pathname);
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof HTMLInputElement || event.target instanceof HTMLSelectElement;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || getElement("question").hasAttribute("open")) return;
  if (getElement("cluster").hidden) return;
  if (event.key === "Escape") leaveMember();
  if (event.key === "/") {
    event.preventDefault();
    focusSearchField();
  }
});
document.addEventListener("visibilitychange", connect);
addEventListener("hashchange", () => (moveLinkedTokenToStorage() ? connect() : draw()));
addEventListener("drawrequest", drawSoon);
setInterval(drawSoon, 1000);

showTheme();
moveLinkedTokenToStorage();
if (getToken() === null) askForToken("");
else connect();
