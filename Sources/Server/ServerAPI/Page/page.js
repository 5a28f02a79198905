"use strict";
// Names and messages come from users. They enter the page only as text nodes, never as markup.

const byID = (id) => document.getElementById(id);
const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
const counted = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

function element(tag, classes, ...children) {
  const node = document.createElement(tag);
  node.className = classes;
  node.append(...children.filter(Boolean));
  return node;
}

function duration(milliseconds) {
  for (const [unit, size] of [["d", 86400000], ["h", 3600000], ["min", 60000]]) {
    if (milliseconds >= 2 * size) return `${Math.floor(milliseconds / size)} ${unit}`;
  }
  return milliseconds < 1000 ? `${number(Math.max(0, milliseconds))} ms` : `${number(milliseconds / 1000)} s`;
}

// MARK: Problems

function problemCard({ problem, next, isCommand }) {
  if (!isCommand) return element("div", "card", element("p", "", problem), element("p", "faint", `Next: ${next}`));
  const [command, button] = [element("code", "", next), element("button", "", "Copy")];
  button.onclick = async () => {
    getSelection().selectAllChildren(command);
    // Browsers allow clipboard access only to pages that are served over TLS or from localhost.
    const isCopied = await navigator.clipboard?.writeText(next).then(() => true, () => false);
    button.textContent = isCopied || document.execCommand("copy") ? "Copied" : "Selected";
  };
  return element("div", "card", element("p", "", problem), element("div", "command", command, button));
}

// MARK: The diagram of the regions

function troubles(region) {
  const failure = region.delivery?.failure;
  return [
    region.isPaused && `Paused: ${region.pauseReason || "no reason was given"}`,
    failure && `Delivery is failing (${failure.reason}, attempt ${failure.attempt}): ${failure.message}`,
    region.hasAddress === false && region.entries > 0 && "No URL is configured for this region.",
    region.dead > 0 && counted(region.dead, "dead letter"),
    region.needsResync && "Needs a resync: it is missing writes that its queue cannot supply.",
  ].filter(Boolean);
}

function regionCard(region, status) {
  const leads = region.region === status.actingPrimary;
  const role = leads ? `primary in epoch ${status.epoch}` : region.role === "demotedPrimary" ? "demoted" : "secondary";
  const tone = { healthy: "good", recovering: "warning" }[region.state] ?? "bad";
  const failed = Object.values(region.delivery?.failed ?? {}).reduce((sum, count) => sum + count, 0);
  return element(
    "div", leads ? "card primary" : "card",
    element("h3", "", region.region),
    element("p", "", `${role}, `, element("strong", tone, region.state)),
    element("p", "faint",
      region.entries ? `${counted(region.entries, "write")} queued, the oldest for ${duration(region.oldestMs)}.` : "Its queue is empty.",
      failed > 0 && ` ${counted(failed, "failed send")} since ${status.leader} started.`),
    ...troubles(region).map((text) => element("p", "bad", text)));
}

function picture(status) {
  const primary = status.regions.find((region) => region.region === status.actingPrimary);
  if (!primary) return [element("p", "faint", "There is no deployment yet.")];
  const others = status.regions.filter((region) => region !== primary).map((region) => {
    const isBroken = region.isPaused || region.delivery?.failure || ["suspect", "failed"].includes(region.state);
    return element("li", isBroken ? "broken" : "", regionCard(region, status));
  });
  return [regionCard(primary, status), element("ul", "", ...others)];
}

// MARK: Charts

/** `lines`: for each line its name, and its points as [milliseconds ago, value]. */
function chart(span, format, ...lines) {
  const space = "http://www.w3.org/2000/svg";
  const most = Math.max(0, ...lines.flatMap(([, points]) => points.map(([, value]) => value)));
  const svg = document.createElementNS(space, "svg");
  svg.setAttribute("viewBox", "0 0 100 100");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  const titles = lines.map(([name, points], index) => {
    const [line, tone] = [document.createElementNS(space, "polyline"), index ? "second" : "first"];
    line.setAttribute("class", tone);
    line.setAttribute("points", points.map(([ago, value]) => `${100 - 100 * ago / span},${100 - 100 * value / (most || 1)}`).join(" "));
    svg.append(line);
    return element("span", tone, `${name} `, element("strong", "", points.length ? format(points.at(-1)[1]) : "unknown"), " ");
  });
  const axis = [`${duration(span)} ago`, `peak ${format(most)}`, "now"].map((text) => element("span", "", text));
  return element("div", "", element("p", "", ...titles), svg, element("div", "axis", ...axis));
}

/** The rate of a counter per second, averaged over at least five seconds to smooth out noise. */
function rates(samples, name) {
  return samples.flatMap((sample) => {
    const before = samples.findLast((other) => other.agoMs >= sample.agoMs + 5000);
    return before ? [[sample.agoMs, Math.max(0, sample[name] - before[name]) * 1000 / (before.agoMs - sample.agoMs)]] : [];
  });
}

function queueCard(region, history) {
  const samples = history.filter((sample) => sample.region === region.region);
  const values = (name) => samples.map((sample) => [sample.agoMs, sample[name]]);
  // A node that started recently has less than an hour of history.
  const span = Math.max(60000, history[0]?.agoMs ?? 0);
  return element("div", "card", element("h3", "", region.region), element(
    "div", "charts",
    chart(span, number, ["Length", values("entries")]),
    chart(span, duration, ["Oldest write", values("oldestMs")]),
    chart(span, (rate) => `${number(rate)}/s`, ["In", rates(samples, "accepted")], ["Out", rates(samples, "acknowledged")])));
}

function replicaCard(replica, status) {
  const isSilent = replica.silentMs > 10000;
  const state = isSilent ? `silent for ${duration(replica.silentMs)}` : replica.member === status.leader ? "leader" : "follower";
  return element(
    "div", "card", element("h3", "", replica.member),
    element("p", "", element("strong", isSilent ? "bad" : "good", state), `, lag ${number(replica.lag)}`),
    element("p", "faint", replica.address ?? ""));
}

// MARK: Polling

let [shownProblems, shownAt, timer] = [];

function show({ status, problems, history }) {
  shownAt = new Date().toLocaleTimeString();
  document.title = `${problems.length ? `(${problems.length}) ` : ""}Holdfast: ${status.member}`;
  const automatic = status.configuration ? ` Automatic failover is ${status.configuration.automaticFailover ? "on" : "off"}.` : "";
  byID("summary").textContent = `${status.mode === "local" ? "Node" : "Replica"} ${status.member}, updated at ${shownAt}.${automatic}`;
  // Rebuild the list only if it has changed, because that would clear the user's selection of a command.
  if (shownProblems !== JSON.stringify(problems)) {
    shownProblems = JSON.stringify(problems);
    byID("problems").replaceChildren(...(problems.length ? problems.map(problemCard) : [element("p", "good", "No problems.")]));
  }
  byID("regions").replaceChildren(...picture(status));
  byID("queues").replaceChildren(...status.regions.map((region) => queueCard(region, history)));
  byID("replicas").parentElement.hidden = status.mode === "local";
  byID("replicas").replaceChildren(...status.replicas.map((replica) => replicaCard(replica, status)));
}

async function refresh() {
  clearTimeout(timer);
  const [main, token] = [document.querySelector("main"), sessionStorage.getItem("token")];
  let failure = "";
  try {
    const headers = token ? { Authorization: `Bearer ${token}` } : {};
    const answer = await fetch("overview", { headers, cache: "no-store", signal: AbortSignal.timeout(15000) });
    const body = await answer.json();
    byID("login").hidden = answer.status !== 401;
    if (answer.ok) show(body);
    else if (token || answer.status !== 401) failure = body.error.message;
    if (!shownAt) byID("summary").textContent = "";
  } catch (error) {
    failure = `The node is not responding (${error.message}). If there are other replicas, open this page on one of them.`;
  }
  byID("failure").textContent = failure + (shownAt ? ` The figures below are from ${shownAt}.` : "");
  byID("failure").hidden = !failure;
  main.hidden = !shownAt;
  main.classList.toggle("stale", Boolean(failure));
  clearTimeout(timer);
  timer = setTimeout(refresh, 3000);
}

byID("login").onsubmit = (event) => {
  event.preventDefault();
  const [field, token] = [byID("token"), byID("token").value.trim()];
  // fetch() would throw for such a header, which looks like a node that does not respond.
  if (/[^ -~]/.test(token)) {
    field.setCustomValidity("A token has only ASCII characters. Remove any typographic quotes.");
    field.reportValidity();
    return;
  }
  sessionStorage.setItem("token", token);
  refresh();
};
byID("token").oninput = (event) => event.target.setCustomValidity("");
refresh();
