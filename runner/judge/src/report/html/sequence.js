// Sequence diagrams of the requests around a finding's faults.

// @ts-check
/* global h, clockLabel, isUnusual, marksOf, section, serverOf */
/* exported faultDiagrams */

/** @typedef {{ at_ns: number, fault: string, description?: string }} FaultStep */

/** A finding with more faults than this has no diagrams, unless all are necessary. */
const MAX_DIAGRAMS = 6;
/** The most unusual requests in one diagram. */
const MAX_UNUSUAL = 6;
/** The number of a client's requests that are shown before an unusual one. */
const LEAD_REQUESTS = 4;
/** Faults that are closer together share a diagram. */
const SAME_DIAGRAM_NS = 2e9;

/**
 * Adds to requests what explains them: what their clients did just before and after, the request that the client was
 * serving, and the request that they repeat.
 * @param {NodeRequest[]} requests
 * @param {Traffic} traffic
 * @returns {NodeRequest[]}
 */
function withContext(requests, { rows }) {
  const shown = new Set(requests);
  for (const request of requests) {
    const own = rows.filter((row) => row.from === request.from);
    const served = rows.filter((row) => row.to === request.from && row.at <= request.at && row.end >= request.at).pop();
    const index = own.indexOf(request);
    const near = own.slice(Math.max(index - LEAD_REQUESTS, 0), index + 2);
    const inner = rows.filter((row) => row.from === request.to && row.at >= request.at && row.at <= request.end);
    [
      ...near.filter((row) => !served || (row.at >= served.at && row.at <= served.end)),
      ...inner.slice(-LEAD_REQUESTS), served, own.find((row) => row.at === request.repeats),
    ].forEach((row) => row && shown.add(row));
  }
  return rows.filter((row) => shown.has(row));
}

/**
 * The requests that show the effect of the faults from `from` on: the first unusual ones of each form, or else the
 * last ones before the faults and the first after them.
 * @param {Traffic} traffic
 * @param {number} from
 * @param {number} until The start of the next diagram.
 * @param {number[]} nodes The nodes that the faults hit.
 * @returns {NodeRequest[]}
 */
function requestsAround(traffic, from, until, nodes) {
  const forms = new Set();
  const unusual = traffic.rows.filter((row) => {
    const form = `${row.from} ${row.to} ${row.outcome} ${row.repeats === null} ${row.text.replace(/\d+/g, '')}`;
    return isUnusual(row) && row.end >= from && row.at < until && !forms.has(form) && forms.add(form);
  });
  // A write that happens twice matters more than the reads before it.
  /** @type {(row: NodeRequest) => number} */
  const rank = (row) => Number(row.outcome === 'answered' && /^(GET|HEAD|SELECT)\b/i.test(row.text));
  const chosen = unusual.sort((a, b) => rank(a) - rank(b)).slice(0, MAX_UNUSUAL);
  const own = traffic.rows.filter((row) => nodes.includes(row.from) || nodes.includes(row.to ?? -1));
  const before = own.filter((row) => row.at < from);
  const after = own.slice(before.length).slice(0, chosen.length ? 0 : LEAD_REQUESTS);
  const shown = new Set([...withContext(chosen, traffic), ...before.slice(-LEAD_REQUESTS), ...after]);
  return traffic.rows.filter((row) => shown.has(row));
}

/**
 * Draws requests, replies and faults in time order, with a column for each node.
 * @param {NodeRequest[]} requests
 * @param {FaultStep[]} faults
 * @param {Traffic} traffic
 * @returns {HTMLElement}
 */
function sequenceDiagram(requests, faults, traffic) {
  const names = [...new Set(requests.flatMap((row) => [traffic.nodes[row.from], serverOf(row, traffic)]))];
  /** @type {(column: number) => number} */
  const center = (column) => ((column + 0.5) / names.length) * 100;
  /** @type {(from: string, to: string, kind: string, ...label: (string | HTMLElement)[]) => HTMLElement} */
  const arrow = (from, to, kind, ...label) => {
    const [start, end] = [from, to].map((name) => center(names.indexOf(name)));
    const line = h('div', { className: `arrow ${kind} ${end < start ? 'left' : 'right'}` });
    const text = h('div', { className: 'label' }, h('span', {}, h('i', {}, `${from} → ${to} `), label));
    line.style.marginLeft = text.style.marginLeft = `${Math.min(start, end)}%`;
    line.style.width = `${Math.abs(end - start)}%`;
    return h('div', {}, text, line);
  };
  /** @type {[number, HTMLElement][]} */
  const steps = faults.map((step) => [step.at_ns, h('div', { className: 'strike' }, `↯ ${step.description ?? step.fault}`)]);
  for (const row of requests) {
    const [client, server] = [traffic.nodes[row.from], serverOf(row, traffic)];
    const marks = marksOf(row, traffic);
    const repeat = row.repeats === null ? '' : h('b', {}, ` ${marks.shift()}`);
    const trouble = marks.length ? h('b', {}, ` ${marks.join('; ')}`) : '';
    const reply = row.outcome === 'pending' ? '' : row.reply;
    // A reply gets its own arrow only if something happened in between.
    const isApart = [...requests.map((other) => other.at), ...faults.map((step) => step.at_ns)]
      .some((at) => at > row.at && at < row.end) && reply;
    const kind = trouble ? 'troubled' : '';
    const ending = isApart ? [] : [reply ? h('small', {}, ` ⇒ ${reply}`) : '', trouble];
    steps.push([row.at, arrow(client, server, isApart ? '' : kind, row.text, repeat, ...ending)]);
    if (isApart) steps.push([row.end, arrow(server, client, `reply ${kind}`, h('small', {}, reply), trouble)]);
  }
  const lines = steps.sort((a, b) => a[0] - b[0]).map(([at, step]) => h('li', {}, clockLabel(at), step));
  const heads = h('div', { className: 'heads' }, names.map((name) => h('b', {}, name)));
  const diagram = h('div', { className: 'sequence' }, heads, h('ol', {}, lines));
  diagram.style.setProperty('--columns', String(names.length));
  return h('div', { className: 'scrolls' }, diagram);
}

/**
 * @param {{ minimal: boolean, steps: FaultStep[] }} schedule
 * @param {?Traffic} traffic
 * @returns {HTMLElement | string}
 */
function faultDiagrams({ minimal, steps }, traffic) {
  if (!traffic || (steps.length > MAX_DIAGRAMS && !minimal)) return '';
  /** @type {FaultStep[][]} */
  const groups = [];
  for (const [index, step] of steps.entries()) {
    if (!index || step.at_ns - steps[index - 1].at_ns > SAME_DIAGRAM_NS) groups.push([]);
    groups[groups.length - 1].push(step);
  }
  const diagrams = groups.slice(0, MAX_DIAGRAMS).flatMap((group, index) => {
    const spans = traffic.faults.filter((span) => group.some((step) => step.at_ns === span.from));
    const until = groups[index + 1]?.[0].at_ns ?? Infinity;
    const requests = requestsAround(traffic, group[0].at_ns, until, spans.flatMap((span) => span.nodes));
    return requests.some((row) => row.protocol !== 'TCP') ? [sequenceDiagram(requests, group, traffic)] : [];
  });
  if (!diagrams.length) return '';
  const hint = h('p', { className: 'hint' }, 'An excerpt of the packet capture. The list under Requests has the rest.');
  return section('sequences', `Requests around the fault${steps.length > 1 ? 's' : ''}`, hint, diagrams);
}
