// Signs in, follows the overview, and draws the panels when it changes.

import { follow, forgetToken, get, setToken, token } from "./api.js";
import { cluster, take } from "./cluster.js";
import { showConfiguration } from "./deploy.js";
import { byId, h, render } from "./dom.js";
import { closeMember, showMember } from "./member.js";
import { showMembers } from "./members.js";
import { showGroups, showServices } from "./services.js";
import { showHosts, showProblems, showVerdict } from "./summary.js";
import { clockTime, now, zone } from "./text.js";

/** The server sends something every three seconds, and every eight while its root hangs. */
const SILENCE_MS = 9000;
const HIDDEN_POLL_MS = 10_000;
const THEME = "quaestor.theme";

let connection = new AbortController();
let answeredAt = 0;
let isDrawDue = false;

function draw() {
  isDrawDue = false;
  if (byId("cluster").hidden) return;
  showVerdict();
  byId("cluster").classList.toggle("away", cluster.awaySince !== null);
  render(byId("clock"), `${clockTime(cluster.awaySince ?? now())} ${zone()}`);
  byId("sign-out").title = `Signed in as ${cluster.token.name}`;
  if (!document.hidden) {
    for (const show of [showProblems, showConfiguration, showGroups, showHosts, showMembers, showServices]) show();
  }
  showMember();
}

function drawSoon() {
  // A hidden tab gets no frames, and its title must stay true.
  if (document.hidden) {
    draw();
  } else if (!isDrawDue) {
    isDrawDue = true;
    requestAnimationFrame(draw);
  }
}

/** @param {any} overview */
function onOverview(overview) {
  take(overview);
  answeredAt = now();
  byId("sign-in").hidden = true;
  byId("cluster").hidden = byId("sign-out").hidden = false;
  drawSoon();
}

/** @param {import("./api.js").ApiError} error */
function onBreak(error) {
  if (error.status === 401) {
    askForToken("This token is not valid.");
  } else if (byId("cluster").hidden) {
    render(byId("verdict"), h("span", {}, `No connection: ${error.message}. Trying again…`));
  } else {
    cluster.awaySince = answeredAt;
    drawSoon();
  }
}

/** Follow the overview. A hidden tab only asks now and then: a browser opens six connections to one server at most. */
function connect() {
  connection.abort();
  connection = new AbortController();
  const { signal } = connection;
  if (token() === null) return;
  if (document.hidden) {
    const poll = () =>
      get("overview").then(
        (found) => signal.aborted || onOverview(found),
        (error) => signal.aborted || onBreak(error),
      );
    const timer = setInterval(poll, HIDDEN_POLL_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    poll();
  } else {
    const onLines = (/** @type {string[]} */ lines) => {
      for (const each of lines) onOverview(JSON.parse(each));
    };
    follow("overview", {}, { signal, silenceMs: SILENCE_MS, onLines, onBreak });
  }
  drawSoon();
}

/** @param {string} refusal */
function askForToken(refusal) {
  connection.abort();
  forgetToken();
  byId("cluster").hidden = byId("sign-out").hidden = true;
  byId("sign-in").hidden = false;
  byId("top").className = "";
  document.title = "quaestor";
  showMember();
  render(byId("verdict"));
  render(byId("clock"));
  render(byId("refusal"), refusal);
  byId("token").focus();
}

/** Take the token out of an address from `quaestor api --page`; return whether there was one. */
function takeLinkedToken() {
  const values = new URLSearchParams(location.hash.slice(1));
  const linked = values.get("token");
  if (linked === null) return false;
  setToken(linked, false);
  values.delete("token");
  history.replaceState(null, "", `${location.pathname}${values.size ? `#${values}` : ""}`);
  return true;
}

const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

function isDark() {
  return (localStorage.getItem(THEME) ?? (systemIsDark.matches ? "dark" : "light")) === "dark";
}

function showTheme() {
  document.documentElement.style.colorScheme = isDark() ? "dark" : "light";
  render(byId("theme"), isDark() ? "Light" : "Dark");
  byId("theme").setAttribute("aria-label", isDark() ? "Light theme" : "Dark theme");
}

byId("theme").addEventListener("click", () => {
  // A choice that agrees with the system follows the system again.
  if (isDark() === systemIsDark.matches) localStorage.setItem(THEME, isDark() ? "light" : "dark");
  else localStorage.removeItem(THEME);
  showTheme();
});
systemIsDark.addEventListener("change", showTheme);

byId("sign-in").addEventListener("submit", (event) => {
  event.preventDefault();
  const [field, remember] = /** @type {HTMLInputElement[]} */ ([byId("token"), byId("remember")]);
  setToken(field.value.trim(), remember.checked);
  field.value = "";
  render(byId("refusal"));
  connect();
});
byId("sign-out").addEventListener("click", () => {
  forgetToken();
  // Nothing of the cluster stays in the page.
  location.replace(location.pathname);
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof HTMLInputElement;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || byId("question").hasAttribute("open")) return;
  if (event.key === "Escape") closeMember();
  if (event.key === "/") {
    event.preventDefault();
    closeMember();
    draw();
    byId("filter").focus();
  }
});
document.addEventListener("visibilitychange", connect);
addEventListener("hashchange", () => (takeLinkedToken() ? connect() : draw()));
setInterval(drawSoon, 1000);

showTheme();
takeLinkedToken();
if (token() === null) askForToken("");
else connect();
