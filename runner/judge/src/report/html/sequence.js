// Sequence diagrams of the requests around a finding's faults.

// @ts-check
/* global h, clockLabel, isUnusual, marksOf, section, serverOf */
/* exported drawSteps, faultDiagrams, faultStep */

/** @typedef {{ at_ns: number, fault: string, description?: string }} FaultStep */

/** A finding with more faults than this has no diagrams, unless all are necessary. */
const MAX_DIAGRAMS = 6;
/** The most unusual requests in one diagram. */
const MAX_UNUSUAL = 6;
/** The number of a client's requests that are shown before an unusual one. */
const LEAD_REQUESTS = 4;
/** Faults that are closer together share a diagram. */
const SAME_DIAGRAM_NS = 2e9;
/** Later requests have little to do with a fault. */
const EFFECT_NS = 15e9;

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
 * @typedef {Object} DiagramStep An arrow between two nodes, or a note across all.
 * @property {number} at
 * @property {string} kind
 * @property {(string | HTMLElement)[]} label
 * @property {[string, string]} [ends] The sender and the receiver.
 */

/**
 * Draws steps in time order, with a column for each node.
 * @param {DiagramStep[]} steps
 * @returns {HTMLElement}
 */
function drawSteps(steps) {
  const sorted = [...steps].sort((a, b) => a.at - b.at);
  const names = [...new Set(sorted.flatMap((step) => step.ends ?? []))];
  /** @type {(step: DiagramStep) => HTMLElement} */
  const draw = ({ kind, label, ends }) => {
    if (!ends) return h('div', { className: kind }, label);
    const [start, end] = ends.map((name) => ((names.indexOf(name) + 0.5) / names.length) * 100);
    const line = h('div', { className: `arrow ${kind} ${end < start ? 'left' : 'right'}` });
    const text = h('div', { className: 'label' }, h('span', {}, h('i', {}, `${ends[0]} → ${ends[1]} `), label));
    line.style.marginLeft = text.style.marginLeft = `${Math.min(start, end)}%`;
    line.style.width = `${Math.abs(end - start)}%`;
    return h('div', {}, text, line);
  };
  const lines = sorted.map((step) => h('li', {}, clockLabel(step.at), draw(step)));
  const heads = h('div', { className: 'heads' }, names.map((name) => h('b', {}, name)));
  const diagram = h('div', { className: 'sequence' }, heads, h('ol', {}, lines));
  diagram.style.setProperty('--columns', String(Math.max(names.length, 1)));
  return h('div', { className: 'scrolls' }, diagram);
}

/**
 * @param {FaultStep} fault
 * @returns {DiagramStep}
 */
function faultStep(fault) {
  return { at: fault.at_ns, kind: 'strike', label: [`↯ ${fault.description ?? fault.fault}`] };
}

/**
 * Draws requests, replies and faults.
 * @param {NodeRequest[]} requests
 * @param {FaultStep[]} faults
 * @param {Traffic} traffic
 * @returns {HTMLElement}
 */
function sequenceDiagram(requests, faults, traffic) {
  const steps = faults.map(faultStep);
  const times = [...requests.map((row) => row.at), ...faults.map((step) => step.at_ns)];
  for (const row of requests) {
    const [client, server] = [traffic.nodes[row.from], serverOf(row, traffic)];
    const marks = marksOf(row, traffic);
    const repeat = row.repeats === null ? '' : h('b', {}, ` ${marks.shift()}`);
    const trouble = marks.length ? h('b', {}, ` ${marks.join('; ')}`) : '';
    const reply = row.outcome === 'pending' ? '' : row.reply;
    // A reply that the client did not receive may have been sent after it had given up.
    const replyAt = ['answered', 'error'].includes(row.outcome) ? row.end : row.replied ?? row.end;
    // A reply gets its own arrow only if something happened in between.
    const isApart = Boolean(reply) && (replyAt > row.end || times.some((at) => at > row.at && at < replyAt));
    const kind = trouble ? 'troubled' : '';
    const ending = isApart ? [] : [reply ? h('small', {}, ` ⇒ ${reply}`) : '', trouble];
    steps.push({ at: row.at, ends: [client, server], kind: isApart ? '' : kind, label: [row.text, repeat, ...ending] });
    if (isApart) steps.push({ at: replyAt, ends: [server, client], kind: `reply ${kind}`, label: [h('small', {}, reply), trouble] });
  }
  return drawSteps(steps);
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
    const until = Math.min(groups[index + 1]?.[0].at_ns ?? Infinity, group[group.length - 1].at_ns + EFFECT_NS);
    const requests = requestsAround(traffic, group[0].at_ns, until, spans.flatMap((span) => span.nodes));
    return requests.some((row) => row.protocol !== 'TCP') ? [sequenceDiagram(requests, group, traffic)] : [];
  });
  if (!diagrams.length) return '';
  const hint = h('p', { className: 'hint' }, 'An excerpt of the packet capture. The list under Requests has the rest.');
  return section('sequences', `Requests around the fault${steps.length > 1 ? 's' : ''}`, hint, diagrams);
}
