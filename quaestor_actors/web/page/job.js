// The view of a job: its schedule, its last runs, and the output of one of them.

import { buildActionButton, confirmAndSend, sendChange } from "./actions.js";
import { buildMemberUrl, buildUrl, getAddress } from "./address.js";
import { chooseTone, cluster, getDisplayState, qualifyAgent, selectMembers } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { LogPane } from "./log.js";
import { buildFactList, buildToneIcon, highlightCommands } from "./parts.js";
import { buildSilenceButton, describeSilences } from "./silences.js";
import {
  formatAge,
  formatDuration,
  formatIsoTime,
  formatState,
  formatTime,
  formatZone,
  getServerTime,
} from "./text.js";

/**
 * @typedef {import("./cluster.js").Member} Member
 * @typedef {import("./cluster.js").Job} Job
 * @typedef {import("./cluster.js").JobRun} JobRun
 */

/** The kernel's time of a write may be this much too early. */
const FILE_TIME_ERROR_MS = 20;
/** A supervisor finds a line at most this much later. */
const LINE_DELAY_MS = 4000;
const OUTCOMES_WITHOUT_PROCESS = ["skipped", "missed"];
/** @type {Record<string, import("./cluster.js").Tone>} */
const TONES = { succeeded: "ok", running: "busy", failed: "bad", missed: "bad", skipped: "warn", unknown: "unknown" };

const pane = new LogPane("run-log");

export function listJobs() {
  return selectMembers((member) => member.job);
}

export function showJob() {
  const jobs = listJobs();
  const chosen = chooseJob(jobs);
  render(
    getElement("jobs"),
    h(
      "ul",
      {},
      jobs.map((each) => buildJobItem(each, each === chosen)),
    ),
  );
  const job = chosen?.member.job;
  const run = job && chooseRun(job.runs);
  getElement("run-panel").hidden = !run;
  if (!run) pane.close();
  if (!chosen || !job) {
    const missing = jobs.length ? `The cluster has no job ${getAddress().get("job")}.` : "The cluster has no jobs.";
    render(getElement("job"), h("p", { class: "empty alone" }, missing));
    return;
  }
  render(getElement("job"), buildFacts(chosen.name, chosen.member, job), buildRuns(chosen.member, job, run));
  if (run) showOutput(chosen.member, job, run);
}

export function closeJob() {
  pane.close();
}

/**
 * Return the job of the address, also if it has moved to another host. Without one, a failed job comes first.
 * @param {ReturnType<typeof listJobs>} jobs
 */
function chooseJob(jobs) {
  const wanted = getAddress().get("job");
  if (!wanted) return jobs.find(({ name }) => chooseTone(name) === "bad") ?? jobs.at(0);
  const alike = jobs.filter(({ member }) => `${wanted}@`.startsWith(`${member.agent}@`));
  const exact = alike.find(({ member }) => qualifyAgent(member.agent, member.cluster_host) === wanted);
  return exact ?? (alike.length === 1 || !wanted.includes("@") ? alike.at(0) : undefined);
}

/**
 * Return the run of the address, or else the last one that has ended with a verdict if it failed, or the newest.
 * @param {JobRun[]} runs
 */
function chooseRun(runs) {
  const last = runs.findLast(({ outcome }) => ["succeeded", "failed"].includes(outcome));
  const wanted = getAddress().get("run");
  if (wanted) return runs.find(({ number }) => String(number) === wanted);
  return last?.outcome === "failed"
    ? last
    : runs.findLast(({ outcome }) => !OUTCOMES_WITHOUT_PROCESS.includes(outcome));
}

/**
 * @param {{name: string, member: Member}} entry
 * @param {boolean} isChosen
 */
function buildJobItem({ name, member }, isChosen) {
  const { state } = getDisplayState(name, member);
  return h(
    "li",
    { key: name },
    h(
      "a",
      { class: "item", href: buildMemberUrl(name), "aria-current": isChosen && "true" },
      buildToneIcon(chooseTone(name)),
      h("b", {}, member.agent),
      h("span", { class: "muted" }, formatState(state), member.cluster_host && ` on ${member.cluster_host}`),
    ),
  );
}

/**
 * @param {string} name
 * @param {Member} member
 * @param {Job} job
 */
function buildFacts(name, member, job) {
  const title = qualifyAgent(member.agent, member.cluster_host);
  const problem = cluster.problemsByMember.get(name);
  const leftS = (Date.parse(job.next_run ?? "") - getServerTime()) / 1000;
  const next = job.next_run
    ? `${formatTime(job.next_run)} ${formatZone()}, in ${formatDuration(Math.max(0, Math.round(leftS)))}`
    : "";
  const totals = Object.entries(job.totals).map(([outcome, count]) => `${count} ${outcome}`);
  const { state, since } = getDisplayState(name, member);
  const age = state === member.state ? `for ${formatAge(since)}` : `${formatAge(since)} ago`;
  return [
    h(
      "div",
      { class: "head" },
      h("h2", { class: "subject" }, title),
      h("p", { class: "state" }, buildToneIcon(chooseTone(name)), `${formatState(state)} ${age}`),
    ),
    h("div", { class: "buttons" }, buildActions(name, member, job)),
    buildFactList([
      ["Why", problem?.why ?? (state === "idle" ? "" : member.reason)],
      ["What to do", problem?.remedy && highlightCommands(problem.remedy, true)],
      ["Schedule", job.schedule ? [h("code", {}, job.schedule), ` (${job.time_zone})`] : "manual"],
      ["Next run", job.paused ? "none while it is paused" : next],
      [
        "Last success",
        job.last_success ? `${formatTime(job.last_success)}, ${formatAge(job.last_success)} ago` : "never",
      ],
      ["All runs", totals.join(", ")],
      ["Alerts", describeSilences(member.agent, member.cluster_host)],
    ]),
  ];
}

/**
 * @param {string} name
 * @param {Member} member
 * @param {Job} job
 */
function buildActions(name, { agent, cluster_host, state }, { paused }) {
  const [select, title, isKnown] = [[name], qualifyAgent(agent, cluster_host), state !== "unknown"];
  const stopEffect = "The current run stops. The job does not run again until you start it.";
  return [
    buildActionButton("Run now", () => confirmAndSend("Run", title, "The job runs at once.", "run-now", { select }), {
      isUsable: isKnown,
    }),
    buildActionButton("Start", () => sendChange(`Start ${title}`, "start", { select }), {
      isUsable: isKnown && paused,
    }),
    buildActionButton("Stop", () => confirmAndSend("Stop", title, stopEffect, "stop", { select }, "stop"), {
      isUsable: isKnown && !paused,
      kind: "stop",
    }),
    buildSilenceButton(agent, cluster_host),
  ];
}

/**
 * @param {Member} member
 * @param {Job} job
 * @param {JobRun | null | undefined} chosen
 */
function buildRuns({ agent, cluster_host }, { runs }, chosen) {
  const job = qualifyAgent(agent, cluster_host);
  const items = runs.toReversed().map((run) => {
    const facts = [
      formatTime(run.at),
      run.duration_s !== null && `took ${formatDuration(run.duration_s)}`,
      run.cluster_host !== cluster_host && run.cluster_host && `on ${run.cluster_host}`,
    ];
    const href = buildUrl({ view: "job", job, run: run.number });
    return h(
      "li",
      { key: run.number },
      h(
        "a",
        { class: "item", href, "aria-current": run === chosen && "true" },
        buildToneIcon(TONES[run.outcome] ?? "idle"),
        h(
          "span",
          { class: "line" },
          h("b", {}, `Run ${run.number} ${run.outcome}`),
          h("span", { class: "muted" }, facts.filter(Boolean).join(" · ")),
        ),
        run.outcome !== "succeeded" && h("span", {}, run.reason),
      ),
    );
  });
  const earlier = h("a", { class: "link", href: buildUrl({ view: "events", select: agent }) }, "All events");
  const wanted = !chosen && getAddress().get("run");
  const remark = `Run ${wanted} is not among the last runs. The events have the results of earlier ones.`;
  return [
    wanted && h("div", { key: "remark", class: "remarks" }, h("p", {}, remark)),
    h("div", { key: "title", class: "head part" }, h("h3", {}, "Runs"), earlier),
    items.length ? h("ul", { id: "runs" }, items) : h("p", { class: "empty" }, "It has not run yet."),
  ];
}

/**
 * Show the lines that the job has written between the start and the end of a run.
 * @param {Member} member
 * @param {Job} job
 * @param {JobRun} run
 */
function showOutput(member, { runs }, run) {
  const select = qualifyAgent(member.agent, run.cluster_host ?? member.cluster_host);
  const hasProcess = (/** @type {JobRun} */ each) => !OUTCOMES_WITHOUT_PROCESS.includes(each.outcome);
  const begin = (/** @type {JobRun} */ each) => Date.parse(each.at) - FILE_TIME_ERROR_MS;
  const next = runs.find((each) => each.number > run.number && hasProcess(each));
  const end = Math.min(begin(run) + 1000 * (run.duration_s ?? Infinity) + LINE_DELAY_MS, next ? begin(next) : Infinity);
  const since = formatIsoTime(begin(run), 3);
  const until = Number.isFinite(end) || !hasProcess(run) ? formatIsoTime(hasProcess(run) ? end : begin(run), 3) : null;
  render(getElement("run-title"), `Output of run ${run.number}`);
  getElement("run-search").setAttribute("href", buildUrl({ view: "logs", select, since, until }));
  pane.show(
    { select, since, until },
    { isLive: !until, emptyText: hasProcess(run) ? "The log has no line of this run." : "This run did not start." },
  );
}
