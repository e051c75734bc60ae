// The first page: the cluster's health, its nodes, the ring, a ring change and live rates.

import { get } from "./api.js";
import {
  badge, card, counted, duration, empty, h, notice, number, show, size, sleep, svg, table, update,
} from "./dom.js";

const REFRESH_MS = 1000;
/** The samples that a chart shows. */
const HISTORY = 60;
const COLORS = ["#4269d0", "#2ca58d", "#e9a425", "#a463f2", "#3fb6dc", "#e46fae", "#9c6b4e",
  "#8fb339", "#5d6b98"];
const COUNTERS = ["requests", "errors", "request_us", "appended_bytes"];
/** The state of an unreachable member, by its health. One that has `left` is still a member. */
const FAILURES = { alive: "unreachable", left: "stopped" };
const NO_FIGURE = "\u2013";

export async function overviewPage(root, { restart }) {
  const [health, change, sites, nodes, ring, rates, usage] =
    Array.from({ length: 7 }, () => h("div"));
  show(root, health, change, sites, h("div", { class: "columns" }, nodes, ring), rates, usage);
  const samples = [];
  let [layout, earlier] = [null, new Map()];
  while (root.isConnected) {
    try {
      const cluster = await get("v1/cluster", { usage: true });
      if (layout?.epoch !== cluster.epoch) layout = await get("v1/ring");
      const place = (member) => `${member.site} ${member.name}`;
      cluster.members.sort((a, b) => place(a).localeCompare(place(b), "en", { numeric: true }));
      const current = ratesOf(cluster.members, earlier);
      earlier = new Map(cluster.members.map((member) => [member.id, member.usage]));
      if (current.size > 0) samples.push(total([...current.values()]));
      samples.splice(0, samples.length - HISTORY);
      update(health, healthBanner(cluster));
      update(change, ringChange(cluster));
      update(sites, sitesCard(cluster));
      update(nodes, nodesCard(cluster));
      update(ring, ringCard(cluster, layout));
      update(rates, ratesCard(cluster, samples));
      update(usage, usageCard(cluster, current));
      root.classList.remove("stale");
    } catch (error) {
      if (error.status === 401) return restart();
      if (error.status === 403) return show(root, notice("warn", sentenceOf(error.message)));
      update(health, banner("unavailable", `The cluster's state is unknown: ${error.message}.`,
        "Open the console of another node, or wait for this one."));
      root.classList.add("stale");
    }
    await sleep(REFRESH_MS);
  }
}

function banner(state, sentence, ...details) {
  return h("section", { class: `banner ${state}` },
    h("h1", { id: "summary", role: "status" }, sentence), details.map((it) => h("p", {}, it)));
}

function healthBanner(cluster) {
  // In primary-secondary mode every member holds every key, and `replicas` is only their limit.
  const mode = cluster.mode === "primary-secondary"
    ? [cluster.mode, cluster.primary ? `primary ${cluster.primary}` : "no known primary"]
    : [cluster.mode, `replication factor ${cluster.replicas}`];
  const facts = cluster.detail
    ?? [`As seen by ${cluster.node}`, ...mode, `layout ${cluster.epoch}`].join(" \u00b7 ");
  const state = cluster.failure ? "unavailable" : cluster.health;
  return banner(state, cluster.summary, facts, ...cluster.notes.map(sentenceOf));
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

const roundTrip = (ms) => (ms === 0 ? "<1 ms" : `${number(ms)} ms`);

function sitesCard({ node, sites, site_outages: outages }) {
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
      site.round_trip_ms != null && roundTrip(site.round_trip_ms),
      site.sent_bytes != null && size(site.sent_bytes),
    ];
  });
  const headings = ["Site", "State", "Copies", "Lag", "Round trip", "Sent"];
  return card("Sites", `as seen by ${node}`,
    h("div", { id: "sites" }, table(headings, rows)),
    outages && notice("warn", sentenceOf(outages)),
    sites.map(({ advice }) => advice && notice("warn", sentenceOf(advice))),
    sites.map((site) => site.if_lost && h("p", {}, `If ${site.name} is lost: ${site.if_lost}.`)));
}

const colorOf = (cluster, name) =>
  COLORS[Math.max(0, cluster.members.findIndex((it) => it.name === name)) % COLORS.length];

function nodesCard(cluster) {
  const rows = cluster.members.map((member) => {
    const swatch = svg("svg", { class: "swatch", viewBox: "0 0 2 2" },
      svg("circle", { cx: 1, cy: 1, r: 1, fill: colorOf(cluster, member.name) }));
    const failure = FAILURES[member.health] ?? member.health;
    const duties = [member.role, member.ring !== "owner" && member.ring,
      member.rebuilding > 0 && `receiving ${number(member.rebuilding)}`];
    return [
      [swatch, h("b", {}, member.name), member.me && h("small", {}, "this node")],
      [member.reachable ? badge("good", "up") : badge("bad", failure),
        member.conditions.map((name) => badge("warn", name.replaceAll("_", " "))),
        member.since_ms > 0 && h("small", {}, duration(Date.now() - member.since_ms))],
      [number(member.partitions), duties.filter(Boolean).map((duty) => badge("info", duty))],
      cluster.sites.length > 0 ? [member.site, " ", h("small", {}, member.zone)] : member.zone,
      h("code", {}, member.client_addr),
      member.latency_ms == null ? NO_FIGURE : roundTrip(member.latency_ms),
      member.usage?.version ?? NO_FIGURE,
    ];
  });
  const up = cluster.members.filter((member) => member.reachable).length;
  const place = cluster.sites.length > 0 ? "Site" : "Zone";
  return card("Nodes", `${up} of ${rows.length} up`,
    h("div", { id: "nodes" },
      table(["Node", "State", "Partitions", place, "Address", "Round trip", "Version"], rows)));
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
      svg("text", { y: 17 }, partitions === 1 ? "partition" : "partitions")));
}

/** The growth per second of the counters of each member that has answered twice in one run. */
function ratesOf(members, earlier) {
  return new Map(members.flatMap(({ id, usage }) => {
    const before = earlier.get(id);
    const seconds = (usage?.uptime_ms - before?.uptime_ms) / 1000;
    if (!(seconds > 0)) return [];
    const rate = (name) => [name, Math.max(0, usage[name] - before[name]) / seconds];
    return [[id, Object.fromEntries(COUNTERS.map(rate))]];
  }));
}

const total = (rates) => Object.fromEntries(
  COUNTERS.map((name) => [name, rates.reduce((sum, rate) => sum + rate[name], 0)]));

const latencyMs = (rate) => (rate.requests > 0 ? rate.request_us / rate.requests / 1000 : 0);

const perSecond = (rate) => `${number(rate)}/s`;

const milliseconds = (ms) => `${ms.toFixed(2)} ms`;

function ratesCard({ members }, samples) {
  const answering = members.filter((member) => member.usage).length;
  const scope = answering === members.length ? "the whole cluster"
    : `${answering} of ${counted(members.length, "node")}`;
  return card("Live rates", `of ${scope}, over the last minute`,
    h("div", { class: "tiles" },
      tile("Requests", samples.map((it) => it.requests), perSecond),
      tile("Errors", samples.map((it) => it.errors), perSecond),
      tile("Mean latency", samples.map(latencyMs), milliseconds),
      tile("Log writes", samples.map((it) => it.appended_bytes), (it) => `${size(it)}/s`)));
}

function usageCard({ members }, rates) {
  const rows = members.map(({ id, name, usage }) => {
    if (!usage) return [h("b", {}, name), h("small", {}, "no answer"), "", "", "", "", ""];
    const { keys, memory_bytes: used, memory_budget_bytes: budget } = usage;
    const rate = rates.get(id);
    return [
      h("b", {}, name),
      keys === null ? NO_FIGURE : number(keys),
      [h("meter", { max: budget, value: used }), size(used), h("small", {}, `of ${size(budget)}`)],
      [size(usage.disk_bytes),
        usage.disk_free_bytes != null && h("small", {}, `${size(usage.disk_free_bytes)} free`)],
      usage.fsync_us == null ? NO_FIGURE : milliseconds(usage.fsync_us / 1000),
      rate ? perSecond(rate.requests) : NO_FIGURE,
      rate?.requests > 0 ? milliseconds(latencyMs(rate)) : NO_FIGURE,
    ];
  });
  return card("Usage", "a key counts on each of its replicas", h("div", { id: "usage" },
    table(["Node", "Keys", "Memory", "Disk", "Median fsync", "Requests", "Mean latency"], rows)));
}

function tile(title, values, format) {
  const top = Math.max(...values) || 1;
  const step = 100 / Math.max(values.length - 1, 1);
  const points = values.map((value, index) => `${index * step},${29 - (27 * value) / top}`);
  return h("div", { class: "tile" },
    h("small", {}, title),
    h("strong", {}, values.length > 0 ? format(values.at(-1)) : NO_FIGURE),
    svg("svg", { viewBox: "0 0 100 30", preserveAspectRatio: "none" }, values.length > 1 && [
      svg("polygon", { points: ["0,30", ...points, "100,30"].join(" ") }),
      svg("polyline", { points: points.join(" ") })]));
}
