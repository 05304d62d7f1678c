// The data of the timeline: events in columns, states and faults as spans in the lanes of nodes.

/** Turns what the page was given into lanes. */
function lanesOf(timeline, report) {
  const { marks } = timeline;
  const total = marks.at.length;
  const at = new Float64Array(total);
  let now = 0;
  for (let index = 0; index < total; index++) at[index] = now += marks.at[index];
  const end = Math.max(timeline.end, report.run.timelines === 1 ? report.run.virtual_time_ns : 0, 1);
  const nodes = timeline.nodes.map((name, number) => ({
    name,
    states: statesOf(timeline.states.filter((state) => state[0] === number), end),
    faults: packed(timeline.faults.spans.filter((span) => span.nodes.includes(number)), end),
  }));
  const curves = new Map();
  for (const curve of timeline.curves) {
    if (!curves.has(curve.key)) curves.set(curve.key, []);
    curves.get(curve.key).push(curve);
  }
  return {
    at,
    node: Int16Array.from(marks.node),
    kind: Uint8Array.from(marks.kind),
    text: marks.text,
    texts: timeline.texts,
    kinds: timeline.kinds,
    nodes,
    curves: [...curves].map(([key, lines]) => ({ key, lines, ...boundsOf(lines) })),
    messages: messagesOf(timeline.messages),
    phases: timeline.phases,
    faults: timeline.faults.spans,
    failures: failuresOf(report),
    end,
  };
}

/** What nodes sent to each other, in the order of sending. What was lost has no arrival. */
function messagesOf({ at = [], from, to, took, text }) {
  let now = 0;
  return at.map((since, index) => {
    now += since;
    const arrival = took[index] === null ? null : now + took[index];
    return { at: now, arrival, from: from[index], to: to[index], text: text[index] };
  });
}

/** Each state lasts until the next one begins. */
function statesOf(states, end) {
  return states
    .map(([, from, name, detail], index) => {
      const next = states[index + 1];
      return { from, to: next ? next[1] : end, name, detail };
    })
    .filter((state) => state.to > state.from);
}

/** Puts spans into rows, so that none covers another one. What has no end takes a moment. */
function packed(spans, end) {
  const rows = [];
  for (const span of [...spans].sort((a, b) => a.from - b.from)) {
    const to = span.to === null ? span.from + end / 200 : Math.min(span.to, end);
    let row = rows.find((one) => one.to <= span.from);
    if (!row) rows.push((row = { to: 0, spans: [] }));
    row.to = to;
    row.spans.push(span);
  }
  return rows.map((row) => row.spans);
}

function boundsOf(lines) {
  let [low, high] = [Infinity, -Infinity];
  for (const line of lines) {
    for (const value of line.value) {
      low = Math.min(low, value);
      high = Math.max(high, value);
    }
  }
  return { low, high };
}

/** The moments at which properties failed, each once. */
function failuresOf(report) {
  const failed = report.properties.filter((one) => one.verdict === 'fail' && one.moment);
  const moments = new Map();
  for (const { name, moment: when } of failed) {
    const names = moments.get(when.vtime_ns) || [];
    moments.set(when.vtime_ns, [...names, name]);
  }
  const firstNecessary = (names) =>
    report.findings.find((one) => one.faults.minimal && names.includes(one.property))?.faults.steps[0]?.at_ns;
  // A test fails long after its cause.
  const isTest = (one) => one.evidence.some(({ label }) => label === "the test's message");
  const causes = (names) =>
    report.findings.find((one) => one.faults.minimal && names.includes(one.property) && isTest(one))?.faults.steps ?? [];
  const all = [...moments].map(([ns, names]) => ({ at: ns, names, firstNecessary: firstNecessary(names), lastCause: causes(names).at(-1)?.at_ns }));
  return all.sort((a, b) => a.at - b.at);
}

/** The first place in sorted indices whose event is not before a moment. */
function firstFrom(lanes, picks, ns) {
  let [low, high] = [0, picks.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (lanes.at[picks[middle]] < ns) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The events that pass the filter: all of them, and those of each node. */
function picksOf(lanes, kinds, nodes, words) {
  const fits = lanes.texts.map((text) => !words || text.toLowerCase().includes(words));
  const kindFits = lanes.kinds.map((name) => kinds.has(name));
  const nodeFits = lanes.nodes.map((node) => nodes.has(node.name));
  const all = [];
  const each = lanes.nodes.map(() => []);
  for (let index = 0; index < lanes.at.length; index++) {
    const node = lanes.node[index];
    if (!kindFits[lanes.kind[index]] || !fits[lanes.text[index]]) continue;
    if (node >= 0 && !nodeFits[node]) continue;
    all.push(index);
    if (node >= 0) each[node].push(index);
  }
  return { all, each };
}

/**
 * What is looked at first: the first failure with its necessary faults, or else the last fault before it, and some
 * events on both sides; or everything if nothing failed.
 */
function firstView(lanes, failure) {
  if (!failure) return { from: 0, to: lanes.end };
  if (failure.lastCause) return { from: Math.max(failure.firstNecessary - 1e9, 0), to: Math.min(failure.lastCause + 5e9, lanes.end) };
  const before = lanes.faults.filter((fault) => fault.from <= failure.at);
  const fault = failure.firstNecessary ?? (before.length ? Math.max(...before.map((one) => one.from)) : failure.at);
  const every = Int32Array.from(lanes.at.keys());
  const place = firstFrom(lanes, every, failure.at);
  const [ready] = lanes.phases.find(([at, name]) => name === 'ready' && at < failure.at) ?? [0];
  const event = Math.max(lanes.at[Math.max(0, place - 40)] || 0, ready);
  const past = Math.max(failure.at - Math.min(fault, event), lanes.end / 500, 1e6) * 1.1;
  const from = Math.max(0, failure.at - past);
  return { from, to: Math.min(lanes.end, failure.at + past / 3) };
}
