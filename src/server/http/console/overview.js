// The first page: the cluster's health, its nodes, the ring, a ring change and live rates.

import { call, get } from "./api.js";
import { badge, card, counted, duration, empty, h, notice, number, show, size, svg, table }
  from "./dom.js";

const REFRESH_MS = 1000;
/** The samples that a chart shows. */
const HISTORY = 60;
const COLORS = ["#4269d0", "#2ca58d", "#e9a425", "#a463f2", "#3fb6dc", "#e46fae", "#9c6b4e",
  "#8fb339", "#5d6b98"];
/** The commands that this page sends itself, which the rates leave out. */
const OWN_COMMANDS = /command="(status|ring|buckets)"/;

export async function overviewPage(root, { restart }) {
  const [health, change, sites, nodes, ring, rates] = Array.from({ length: 6 }, () => h("div"));
  show(root, health, change, sites, h("div", { class: "columns" }, nodes, ring), rates);
  const samples = [];
  let [layout, drawn] = [null, new Map()];
  // Redrawing only what changed keeps selections and tooltips alive.
  const update = (element, content) => {
    if (!drawn.get(element)?.isEqualNode(content)) show(element, content);
    drawn.set(element, element.firstChild);
  };
  while (root.isConnected) {
    try {
      const [cluster, metrics] = await Promise.all([get("v1/cluster"), call("metrics")]);
      if (layout?.epoch !== cluster.epoch) layout = await get("v1/ring");
      const place = (member) => `${member.site} ${member.name}`;
      cluster.members.sort((a, b) => place(a).localeCompare(place(b), "en", { numeric: true }));
      samples.push(sample(await metrics.text()));
      samples.splice(0, samples.length - HISTORY - 1);
      update(health, healthBanner(cluster));
      update(change, ringChange(cluster));
      update(sites, sitesCard(cluster));
      update(nodes, nodesCard(cluster));
      update(ring, ringCard(cluster, layout));
      update(rates, ratesCard(cluster, samples));
      root.classList.remove("stale");
    } catch (error) {
      if (error.status === 401) return restart();
      update(health, banner("unavailable", `The cluster's state is unknown: ${error.message}.`,
        "Open the console of another node, or wait for this one."));
      root.classList.add("stale");
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

function banner(state, sentence, ...details) {
  return h("section", { class: `banner ${state}` },
    h("h1", { id: "summary", role: "status" }, sentence), details.map((it) => h("p", {}, it)));
}

function healthBanner(cluster) {
  const mode = cluster.primary ? `primary ${cluster.primary}` : cluster.mode;
  const facts = cluster.detail ?? [`As seen by ${cluster.node}`, mode,
    `replication factor ${cluster.replicas}`, `layout ${cluster.epoch}`].join(" \u00b7 ");
  return banner(cluster.health, cluster.summary, facts, ...cluster.notes.map(sentenceOf));
}

const sentenceOf = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

function ringChange({ change, queued, waits_for: obstacles }) {
  if (!change && queued.length === 0) return h("span");
  return card("Ring change", change?.what,
    change && h("progress", { max: Math.max(change.total, 1), value: change.done }),
    change && h("p", { id: "change" }, sentenceOf(
      `${change.phase}: ${number(change.done)} of ${counted(change.total, "partition replica")}`)),
    queued.length > 0 && h("p", {}, `Queued: ${queued.join(", ")}.`),
    obstacles.map((obstacle) => notice("warn", `Waiting: ${obstacle}.`)));
}

function sitesCard({ node, sites }) {
  if (sites.length === 0) return h("span");
  const rows = sites.map((site) => {
    const kind = site.reachable === site.members ? "good" : site.reachable > 0 ? "warn" : "bad";
    const lag = site.lag_writes > 0
      ? badge("warn", `${counted(site.lag_writes, "write")}, ${duration(site.lag_ms)}`) : "none";
    return [
      [h("b", {}, site.name), site.me && h("small", {}, "this site")],
      badge(kind, site.reachable > 0 ? `${site.reachable} of ${site.members} up` : "unreachable"),
      `${site.copies} of ${site.replicas}`,
      !site.me && lag,
      site.round_trip_ms != null && `${number(site.round_trip_ms)} ms`,
      site.sent_bytes != null && size(site.sent_bytes),
    ];
  });
  const headings = ["Site", "State", "Copies", "Lag", "Round trip", "Sent"];
  return card("Sites", `as seen by ${node}`,
    h("div", { id: "sites" }, table(headings, rows)),
    sites.map(({ advice }) => advice && notice("warn", sentenceOf(advice))),
    sites.map((site) => site.if_lost && h("p", {}, `If ${site.name} is lost: ${site.if_lost}.`)));
}

const colorOf = (cluster, name) =>
  COLORS[Math.max(0, cluster.members.findIndex((it) => it.name === name)) % COLORS.length];

function nodesCard(cluster) {
  const rows = cluster.members.map((member) => {
    const swatch = svg("svg", { class: "swatch", viewBox: "0 0 2 2" },
      svg("circle", { cx: 1, cy: 1, r: 1, fill: colorOf(cluster, member.name) }));
    const failure = member.health === "alive" ? "unreachable" : member.health;
    const duties = [member.role, member.ring !== "owner" && member.ring,
      member.rebuilding > 0 && `receiving ${number(member.rebuilding)}`];
    return [
      [swatch, h("b", {}, member.name), member.me && h("small", {}, "this node")],
      [member.reachable ? badge("good", "up") : badge("bad", failure),
        member.conditions.map((name) => badge("warn", name.replaceAll("_", " "))),
        member.since_ms > 0 && h("small", {}, duration(Date.now() - member.since_ms))],
      [number(member.partitions), duties.filter(Boolean).map((duty) => badge("info", duty))],
      cluster.sites.length > 0 ? [member.site, h("small", {}, member.zone)] : member.zone,
      h("code", {}, member.client_addr),
    ];
  });
  const up = cluster.members.filter((member) => member.reachable).length;
  const place = cluster.sites.length > 0 ? "Site" : "Zone";
  return card("Nodes", `${up} of ${rows.length} up`,
    table(["Node", "State", "Partitions", place, "Address"], rows));
}

/** Gathers the partitions of each replica set, which are scattered too finely to be drawn. */
function byReplicaSet(arcs) {
  const sets = new Map();
  for (const { partitions: [first, last], owners } of arcs) {
    const set = JSON.stringify(owners.toSorted());
    sets.set(set, (sets.get(set) ?? 0) + last + 1 - first);
  }
  let end = 0;
  return [...sets.keys()].sort().map((set) =>
    ({ owners: JSON.parse(set), start: end, end: (end += sets.get(set)) }));
}

/** One sector for each replica set, with one track for each of its nodes. */
function ringCard(cluster, { arcs, partitions }) {
  if (arcs.length === 0) return card("Ring", null, empty("There is no ring yet."));
  const sectors = byReplicaSet(arcs);
  const tracks = Math.max(...sectors.map((sector) => sector.owners.length));
  const width = Math.min(14, 46 / tracks);
  const paths = new Map(cluster.members.map((member) => [member.name, []]));
  for (let track = 0; track < tracks; track++) {
    const radius = 99 - width * (track + 0.5);
    const point = (partition) => {
      const angle = (2 * Math.PI * partition) / partitions;
      return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
    };
    const to = (partition) => `A${radius} ${radius} 0 0 1 ${point(partition)}`;
    for (const { owners, start, end } of sectors) {
      // Two halves, because one SVG arc cannot be a whole circle.
      paths.get(owners[track])?.push(`M${point(start)}${to((start + end) / 2)}${to(end)}`);
    }
  }
  const shapes = cluster.members.map(({ name, reachable }) => svg("path", {
    d: paths.get(name).join(""),
    class: reachable ? "arc" : "arc absent",
    stroke: colorOf(cluster, name),
    "stroke-width": width - 2,
  }, svg("title", {}, reachable ? name : `${name} (unreachable)`)));
  return card("Ring", "grouped by replica set",
    svg("svg", { class: "ring", viewBox: "-100 -100 200 200", role: "img", "aria-label": "Ring" },
      shapes,
      svg("text", { class: "count", y: 2 }, number(partitions)),
      svg("text", { y: 17 }, "partitions")));
}

/** Adds up the lines of the Prometheus text that the charts need. */
function sample(text) {
  const lines = text.split("\n").filter((line) => !OWN_COMMANDS.test(line));
  const sum = (pattern) => lines.filter((line) => pattern.test(line))
    .reduce((total, line) => total + Number(line.slice(line.lastIndexOf(" "))), 0);
  return {
    seconds: performance.now() / 1000,
    requests: sum(/^peerage_requests_total\{/),
    errors: sum(/^peerage_requests_total\{.*outcome="(refused|unknown)"/),
    busy: sum(/^peerage_request_duration_seconds_sum\{/),
    appended: sum(/^peerage_storage_appended_bytes_total /),
  };
}

function ratesCard(cluster, samples) {
  const series = (of, per) => samples.slice(1).map((now, index) => {
    const [amount, base] = [of, per].map((name) => now[name] - samples[index][name]);
    return base > 0 ? Math.max(0, amount / base) : 0;
  });
  return card("Live rates", `requests that ${cluster.node} coordinates, over the last minute`,
    h("div", { class: "tiles" },
      tile("Requests", series("requests", "seconds"), (it) => `${number(it)}/s`),
      tile("Errors", series("errors", "seconds"), (it) => `${number(it)}/s`),
      tile("Mean latency", series("busy", "requests"), (it) => `${(it * 1000).toFixed(2)} ms`),
      tile("Log writes", series("appended", "seconds"), (it) => `${size(it)}/s`)));
}

function tile(title, values, format) {
  const top = Math.max(...values) || 1;
  const step = 100 / Math.max(values.length - 1, 1);
  const points = values.map((value, index) => `${index * step},${29 - (27 * value) / top}`);
  return h("div", { class: "tile" },
    h("small", {}, title),
    h("strong", {}, values.length > 0 ? format(values.at(-1)) : "\u2013"),
    svg("svg", { viewBox: "0 0 100 30", preserveAspectRatio: "none" }, values.length > 1 && [
      svg("polygon", { points: ["0,30", ...points, "100,30"].join(" ") }),
      svg("polyline", { points: points.join(" ") })]));
}
