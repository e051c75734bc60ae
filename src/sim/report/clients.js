// What the clients saw: a timeline of their requests, and the tables of the text report. A click
// on the timeline lists the requests of that moment, and shows the diagram of one.
const OUTCOMES = ["ok", "aborted", "error", "unknown", "refused"];
const SLOTS = 120, LISTED_MAX = 8, PAGE_ROWS = 200;
const seen = run.clients;
const COUNTED = ["ok", "refused", "unknown", "error", ...(seen?.total.aborted ? ["aborted"] : [])];

function time(us) {
  if (us === null) return "-";
  if (us < 1e3) return us ? `${us} us` : "0 s";
  const [unit, name] = us < 1e6 ? [1e3, "ms"] : [1e6, "s"];
  return `${(Math.floor(us * 10 / unit) / 10).toFixed(1)} ${name}`;
}
function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}
function fillTable(id, names, lines) {
  $(id).replaceChildren();
  const head = element(element($(id), "thead"), "tr"), body = element($(id), "tbody");
  for (const name of names) element(head, "th", name, { scope: "col" });
  return lines.map((cells) => {
    const line = element(body, "tr");
    for (const cell of cells) element(line, "td", String(cell));
    return line;
  });
}
const isSameRow = (one, other) => one.site === other.site && one.command === other.command;
const severity = (request) => OUTCOMES.indexOf(request.outcome);
const isDrawn = (request) => request.id in run.diagrams;

// A long run has diagrams of only some requests; one like it stands in for any other.
function showRequest(request) {
  const distance = (other) => Math.abs(other.sent_us - request.sent_us)
    + (other.phase === request.phase ? 0 : 1e12);
  const drawn = isDrawn(request) ? request : seen.requests
    .filter((it) => isDrawn(it) && isSameRow(it, request) && it.outcome === request.outcome)
    .sort((a, b) => distance(a) - distance(b))[0];
  const hint = `Add --request ${request.id} to the command for a diagram of that one.`;
  $("showing").textContent = drawn
    ? `Request ${drawn.id}: ${drawn.request}, through ${drawn.node} at ${time(drawn.sent_us)}`
    : "Overview";
  $("instead").textContent = drawn === request ? ""
    : `${drawn ? "It stands in for" : "This page lacks"} request ${request.id}. ${hint}`;
  show(drawn ? run.diagrams[drawn.id] : run);
}

function listRequests(id, listed, total) {
  const names = ["request", "at", "node", "command", "outcome", "after", "reply"];
  fillTable(id, names, listed.map((it) =>
    ["", time(it.sent_us), it.node, it.request, it.outcome, time(it.latency_us), it.reply]))
    .forEach((line, index) => element(line.firstChild, "button", listed[index].id)
      .addEventListener("click", () => {
        showRequest(listed[index]);
        $("showing").scrollIntoView({ block: "nearest" });
      }));
  if (total > listed.length) element($(id), "caption", `${listed.length} of ${total} requests`);
}

// All requests in the order sent, or those that contain every word of the filter.
function drawRequestList() {
  let rows = PAGE_ROWS;
  const fill = () => {
    const words = $("request-filter").value.toLowerCase().split(" ");
    const found = seen.requests.filter((it) => {
      const text = `${it.node} ${it.request} ${it.outcome} ${it.reply}`.toLowerCase();
      return words.every((word) => text.includes(word));
    });
    listRequests("requests", found.slice(0, rows), found.length);
    $("more-requests").hidden = found.length <= rows;
  };
  $("request-filter").addEventListener("input", () => { rows = PAGE_ROWS; fill(); });
  $("more-requests").addEventListener("click", () => { rows *= 2; fill(); });
  fill();
}

function chooseSlot(slot, requests) {
  document.querySelector(".slot.chosen")?.classList.remove("chosen");
  slot.classList.add("chosen");
  const listed = [...requests]
    .sort((a, b) => severity(b) - severity(a) || isDrawn(b) - isDrawn(a)).slice(0, LISTED_MAX);
  listRequests("listed", listed, requests.length);
  showRequest(listed[0]);
  $("listed").scrollIntoView({ block: "center" });
}

function drawTimeline() {
  const grid = $("timeline"), end = seen.phases.at(-1).to_us;
  const share = (part, whole) => `${100 * part / whole}%`;
  element(grid, "div");
  const axis = element(grid, "div", undefined, { class: "axis" });
  for (const phase of seen.phases) {
    const text = `${time(phase.from_us)}: ${phase.name}`;
    element(axis, "span", text, { title: text }).style.width =
      share(phase.to_us - phase.from_us, end);
  }
  for (const name of ["ok", "longest outage"]) element(grid, "div", name, { class: "figure soft" });
  const lines = grouped(seen.requests, (it) => `${it.site} ${it.command}`);
  for (const name of [...lines.keys()].sort()) {
    const requests = lines.get(name), label = element(grid, "div");
    element(label, "span", `${requests[0].site} `, { class: "soft" });
    element(label, "span", requests[0].command);
    const track = element(grid, "div", undefined, { class: "track" });
    const slotOf = (it) => Math.min(SLOTS - 1, Math.floor(it.sent_us * SLOTS / end));
    for (const [index, inSlot] of grouped(requests, slotOf)) {
      const parts = grouped([...inSlot].sort((a, b) => severity(b) - severity(a)),
        (it) => it.outcome);
      const counts = [...parts].map(([outcome, all]) => `${all.length} ${outcome}`).join(", ");
      const title = `${name.trim()} at ${time(inSlot[0].sent_us)}: ${counts}`;
      const slot = element(track, "button", undefined, { class: "slot", title });
      Object.assign(slot.style, { left: share(index, SLOTS), width: share(1, SLOTS) });
      for (const [outcome, all] of parts)
        element(slot, "i", undefined, { class: outcome }).style.flexGrow = all.length;
      slot.addEventListener("click", () => chooseSlot(slot, inSlot));
    }
    const ok = requests.filter((it) => it.outcome === "ok").length;
    const outage = seen.outages.find((it) => isSameRow(it, requests[0]));
    element(grid, "div", `${ok} of ${requests.length}`, { class: "figure" });
    element(grid, "div", outage ? time(outage.span_us) + (outage.ended ? "" : " or more") : "-",
      { class: "figure" });
  }
}

// A violation keeps the headline. Otherwise it says what the clients saw.
function drawHeadline() {
  const { sent, ok } = seen.total, [longest] = seen.outages;
  const all = `${sent} request${sent === 1 ? "" : "s"}`;
  const parts = [ok === sent ? `${ok} of ${all} succeeded.` : `${sent - ok} of ${all} failed.`];
  if (longest) {
    parts.push(`${longest.command} stopped for ${time(longest.span_us)}`
      + `${longest.ended ? "" : " or more"}${longest.site && ` in ${longest.site}`}.`);
  }
  if (seen.lost_writes) parts.push(`Acknowledged writes lost: ${seen.lost_writes}.`);
  else if (seen.may_have_lost_writes) parts.push("Acknowledged writes may have been lost.");
  const isLost = seen.lost_writes || seen.may_have_lost_writes;
  const badge = isLost ? "data lost" : longest ? "outage" : ok < sent ? "failures" : "ok";
  $("badge").textContent = badge;
  $("badge").classList.toggle("broken", badge !== "ok");
  $("verdict").textContent = parts.join(" ");
  $("name").textContent += ` ${run.verdict}`;
  document.title = `Peerage simulation: ${parts[0]}`;
}

function drawClients() {
  if (run.held) drawHeadline();
  $("clients").hidden = false;
  element($("totals"), "b", `${seen.total.sent} requests`);
  for (const outcome of COUNTED) {
    element($("totals"), "i", undefined, { class: outcome });
    element($("totals"), "span", `${seen.total[outcome]} ${outcome}`);
  }
  drawTimeline();
  drawRequestList();
  fillTable("groups",
    ["from", "phase", "site", "command", ...COUNTED, "p50", "p99", "max"],
    seen.groups.map((it) => [time(seen.phases[it.phase].from_us), seen.phases[it.phase].name,
      it.site, it.command, ...COUNTED.map((name) => it[name]),
      ...[it.p50_us, it.p99_us, it.max_us].map(time)]));
  $("ending").textContent = `Final values: ${seen.keys} keys, ${seen.keys_with_siblings} with `
    + `siblings${seen.values.length < seen.keys ? `; ${seen.values.length} are listed` : ""}`;
  fillTable("values", ["bucket", "key", "value", "siblings"], seen.values.map((it) =>
    [it.bucket, it.key, it.values[0], it.values.slice(1).join(" | ")]));
  const notes = Object.entries(seen.unsupported).map(([name, n]) => `unsupported: ${name} ${n}`);
  if (seen.lost_writes) notes.push(`acknowledged writes that are lost: ${seen.lost_writes}`);
  for (const note of [...notes, ...seen.notes])
    element($(note.startsWith("warning: ") ? "warnings" : "notes"), "li", note);
  $("whole").addEventListener("click", () => {
    $("showing").textContent = "Overview";
    $("instead").textContent = "";
    show(run);
  });
  const drawn = seen.requests.filter(isDrawn);
  if (run.held && drawn.length) showRequest(drawn.find(severity) ?? drawn[0]);
}

for (const line of [...run.remarks ?? [], ...run.warnings ?? []])
  element($("warnings"), "li", line);
if (seen) drawClients();
