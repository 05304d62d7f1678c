// Many runs: the grid of their verdicts, and what a search of timelines came to.

const ARMS = {
  fresh: 'new seeds (baseline)',
  faults: 'mutate faults',
  storms: 'storms (bursts of faults)',
  ambushes: 'ambushes (triggered crashes)',
  decisions: 'redraw single decisions',
  pct: 'priority-based vCPU scheduling (PCT)',
  inputs: 'mutate guest randomness',
  schedule: 'mutate vCPU scheduling',
  everything: 'mutate everything',
  seeds: 'plain seeds',
  environment: 'vary the environment',
  sequences: 'sequences of faults',
  calm: 'load and actions without faults',
  'call-sites': 'faults at call sites',
  'crash-states': 'crash states at flushes',
  transitions: 'faults after changes of state',
};

/**
 * All runs, a row for each scenario or variant and a square for each seed. `chosen` shows a run. `folded` leaves the
 * first screen to that run.
 */
function runsOf(overview, chosen, folded) {
  const titles = new Map();
  for (const run of overview.runs) titles.set(run.title, [...(titles.get(run.title) || []), run]);
  const buttons = new Map();
  const square = (run) => {
    const about = `${run.name}, seed ${run.seed}: ${run.sentence}`;
    const options = { type: 'button', className: `square ${run.verdict}`, title: about, onclick: () => chosen(run) };
    const button = h('button', { ...options, 'aria-label': about }, MARKS[run.verdict]);
    buttons.set(run.number, button);
    return button;
  };
  const rows = [...titles].map(([title, runs]) => {
    const failed = runs.filter((run) => run.verdict !== 'pass').length;
    const sum = runs.length === 1 ? runs[0].sentence : `${count(failed)} of ${count(runs.length)} did not pass`;
    return h('tr', {},
      h('th', { scope: 'row' }, title),
      h('td', { className: 'squares' }, runs.map(square)),
      // With one scenario, the page's headline has the count.
      titles.size === 1 ? null : h('td', {}, failed || runs.length === 1 ? sum : 'all passed'));
  });
  const grid = h('div', { className: 'scrolls' }, h('table', { className: 'grid', 'aria-label': 'Runs' }, h('tbody', {}, rows)));
  const left = overview.left_out
    ? h('p', { className: 'hint' }, `${counted(overview.left_out, 'more run')} omitted to limit the size of this page; see report.json.`)
    : null;
  let troubles = troublesOf(overview, chosen);
  if (folded && troubles) {
    const kinds = new Set(overview.runs.flatMap((run) => run.trouble?.what ?? [])).size;
    troubles = h('details', {}, h('summary', {}, counted(kinds, 'distinct problem')), troubles);
  }
  const element = h('section', { id: 'runs', className: folded ? 'folded' : '', 'aria-label': 'Runs' }, grid, troubles, left);
  const mark = (number) => {
    for (const [other, button] of buttons) button.setAttribute('aria-pressed', String(other === number));
  };
  return { element, mark };
}

/** What went wrong in the runs, each property once, with the runs in which it did. */
function troublesOf(overview, chosen) {
  const troubles = new Map();
  for (const run of overview.runs.filter((one) => one.trouble)) {
    const known = troubles.get(run.trouble.what) || { why: run.trouble.why, verdict: run.verdict, runs: [] };
    known.runs.push(run);
    troubles.set(run.trouble.what, known);
  }
  if (!troubles.size) return null;
  const first = 8;
  const line = ([what, { why, verdict, runs }]) => h('li', {},
    badge(verdict), ' ', h('b', {}, what), ` ${why} `,
    h('span', { className: 'seeds' }, `in ${counted(runs.length, 'run')}: `,
      runs.slice(0, first).map((run) => h('button', { type: 'button', onclick: () => chosen(run) }, `seed ${run.seed}`)),
      runs.length > first ? ` and ${count(runs.length - first)} more` : ''));
  const sorted = [...troubles].sort((a, b) => b[1].runs.length - a[1].runs.length);
  return h('ul', { className: 'troubles' }, sorted.slice(0, 30).map(line));
}

/** What a search of timelines came to. */
function explorationOf(explored) {
  const chance = explored.news_per_mille / 10;
  return section('exploration', 'Exploration',
    h('p', {}, `${counted(explored.branches, 'branch', 'branches')} in ${counted(explored.rounds.length, 'round')} reached `,
      h('b', {}, counted(explored.cells, 'distinct guest state')), '. ',
      explored.ended ? `The search stopped: ${explored.ended}.` : 'The search is running.'),
    facts([
      ['Mode', explored.mode],
      ['Edges covered', explored.coverage ? count(explored.coverage) : 'not measured'],
      ['Saved snapshots', count(explored.checkpoints)],
      ['Virtual time', duration(explored.virtual_time_ns)],
      ['Probability that a branch reaches a new state', `${short(chance, 1)} %`],
      ...(explored.goals ?? []).map(({ goal, value }) => [goal, value === null ? 'never published' : `${value}`]),
      ['Search seed', explored.seed],
    ]),
    treeOf(explored),
    armsOf(explored.arms),
    roundsOf(explored.rounds),
    explored.networks.length ? networksOf(explored.networks) : null);
}

/** Whether a search still finds new code, and how many of its call sites it has tried. */
function searchProgress({ rounds, coverage, call_sites: sites = [] }) {
  const [key, unit] = coverage ? ['coverage', 'edge'] : ['cells', 'distinct state'];
  return h('div', { className: 'progress' },
    section('growth', 'Coverage growth', growthOf(rounds, key, unit)),
    section('call-sites', 'Call sites tried', callSitesOf(sites)));
}

/** The call sites, with the number of faults that were tried at each. */
function callSitesOf(rows) {
  if (!rows.length) return h('p', {}, 'The search has recorded no call sites.');
  const tried = rows.filter((row) => row.tried > 0).length;
  const sum = (key) => rows.reduce((total, row) => total + row[key], 0);
  const calls = new Map();
  for (const row of rows) {
    const key = JSON.stringify([row.program, row.syscall, row.file, row.port]);
    const known = calls.get(key) ?? { ...row, sites: 0, tried: 0, faults: 0 };
    calls.set(key, { ...known, sites: known.sites + 1, tried: known.tried + row.tried, faults: known.faults + row.faults });
  }
  return [
    h('p', {}, h('b', {}, `${count(tried)} of ${counted(rows.length, 'call site')}`),
      `, with ${count(sum('tried'))} of ${counted(sum('faults'), 'possible fault')}`),
    table({
      label: 'Call sites',
      rows: [...calls.values()],
      columns: [
        { title: 'Program', value: (row) => row.program },
        { title: 'Call', value: (row) => row.syscall },
        { title: 'File or port', value: (row) => `${row.file ?? row.port ?? ''}` },
        { ...numbers('Tried', 'tried'), cell: (row) => `${count(row.tried)} of ${count(row.faults)}` },
        numbers('Sites', 'sites'),
      ],
    }).element,
  ];
}

/** A chart of the field `key` of each round, with the rounds that violated something. */
function growthOf(rounds, key, unit) {
  if (!rounds.length) return h('p', {}, 'No round has finished.');
  const [width, height, left, below] = [440, 150, 56, 24];
  const values = [0, ...rounds.map((round) => round[key])];
  const most = values.reduce((a, b) => Math.max(a, b), 1);
  const x = (round) => left + (round / rounds.length) * (width - left - 16);
  const y = (value) => 12 + (1 - value / most) * (height - below - 12);
  const line = values.map((value, round) => `${short(x(round), 1)},${short(y(value), 1)}`).join(' ');
  const failed = rounds.map((round, index) => [round, index + 1]).filter(([round]) => round.failed);
  const marks = failed.map(([round, number]) => svg('g', { class: 'found' },
    svg('title', {}, `Round ${number}: ${counted(round.failed, 'branch', 'branches')} violated a property`),
    svg('circle', { cx: x(number), cy: y(round[key]), r: 4 })));
  const ticks = [...new Set([0, Math.round(most / 2), most])].map((value) => svg('g', {},
    svg('line', { x1: left, x2: width - 16, y1: y(value), y2: y(value), class: 'rule' }),
    svg('text', { x: left - 8, y: y(value) + 4, 'text-anchor': 'end' }, count(value))));
  const ends = [
    svg('text', { x: left, y: height - 6 }, 'start'),
    svg('text', { x: width - 16, y: height - 6, 'text-anchor': 'end' }, `round ${count(rounds.length)}`),
  ];
  const grew = values.findLastIndex((value, round) => value > values[round - 1]);
  const chart = svg('svg', { viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': `${unit}s by round` },
    ticks, ends, svg('polyline', { points: line, class: 'growth' }), marks);
  return [
    h('p', {}, h('b', {}, counted(values.at(-1), unit)),
      grew < 0 ? '' : `, last grew in round ${count(grew)} of ${count(rounds.length)}`),
    h('figure', {}, chart, h('figcaption', {}, failed.length ? 'Dots mark rounds with a violation. ' : '',
      key === 'cells' && values.some((value, round) => value < values[round - 1])
        ? 'The count drops where the search merged states because there were too many.' : '')),
  ];
}

/** The results of each round. */
function roundsOf(rounds) {
  if (!rounds.length) return null;
  return h('details', {}, h('summary', {}, 'Results by round'), table({
    label: 'Rounds',
    rows: rounds.map((round, number) => ({ number: number + 1, ...round })),
    filtered: true,
    columns: [
      numbers('Round', 'number'), numbers('States', 'cells'), numbers('Edges', 'coverage'), numbers('New', 'new'),
      numbers('Violations', 'failed'),
    ],
  }).element);
}

/**
 * The tree of timelines: each line is one that goes on from where it leaves another. What fits together stays
 * together, so that a line's first continuation is as high as itself.
 */
function treeOf({ moments, violations }) {
  if (moments.length < 3) return null;
  const children = moments.map(() => []);
  moments.forEach(({ from }, number) => number && children[from].push(number));
  const row = new Float64Array(moments.length);
  let rows = 0;
  const open = [0];
  while (open.length) {
    let number = open.pop();
    for (row[number] = rows++; children[number].length; number = children[number][0]) {
      open.push(...children[number].slice(1).reverse());
      row[children[number][0]] = row[number];
    }
  }
  const [width, left, right] = [720, 8, 16];
  const height = Math.min(Math.max(rows * 4, 60), 460);
  const start = moments[0].at_ns;
  const end = Math.max(...moments.map((one) => one.at_ns), ...violations.map((one) => one.at_ns), start + 1);
  const x = (ns) => short(left + ((ns - start) / (end - start)) * (width - left - right), 1);
  const y = (number) => short(8 + (row[number] / rows) * (height - 16), 1);
  const lines = moments.slice(1).map(({ from, at_ns: at }, number) =>
    `M${x(moments[from].at_ns)} ${y(from)}V${y(number + 1)}H${x(at)}`);
  const marks = violations.map(({ property, from, at_ns: at }) => svg('g', { class: 'found' },
    svg('title', {}, `${property}, at ${moment(at)}`),
    svg('path', { d: `M${x(moments[from].at_ns)} ${y(from)}H${x(at)}`, class: 'way' }),
    svg('circle', { cx: x(at), cy: y(from), r: 5 })));
  const ends = [
    svg('text', { x: left, y: height + 14 }, moment(start, 1)),
    svg('text', { x: width - right, y: height + 14, 'text-anchor': 'end' }, moment(end, 1)),
  ];
  const label = `Search tree with ${counted(rows, 'timeline')} and ${counted(violations.length, 'violation')}`;
  return h('figure', {},
    h('figcaption', {}, 'Search tree by virtual time. Each line is a timeline that forks from a snapshot. ', violations.length ? 'Dots mark violations.' : ''),
    svg('svg', { viewBox: `0 0 ${width} ${height + 20}`, role: 'img', 'aria-label': label },
      svg('path', { d: lines.join(''), class: 'tree' }), marks, ends));
}

/** The kinds of changes next to the control, which only takes fresh seeds. */
function armsOf(arms) {
  const rows = Object.entries(arms).map(([name, arm]) => ({ name, ...arm }));
  if (!rows.length) return null;
  const rate = (row) => (row.branches ? (row.new / row.branches) * 100 : 0);
  const most = Math.max(...rows.map(rate), 1e-9);
  const bar = (row) => {
    const full = h('span', { className: row.name === 'fresh' ? 'bar control' : 'bar' });
    full.style.width = `${(rate(row) / most) * 80}px`;
    return h('span', {}, full, ` ${short(rate(row), 1)}`);
  };
  return table({
    label: 'Mutation strategies',
    rows,
    columns: [
      { title: 'Strategy', value: (row) => ARMS[row.name] || row.name },
      numbers('Branches', 'branches'),
      numbers('Discoveries', 'new'),
      { title: 'Discoveries per 100 branches', down: true, value: rate, cell: bar },
      numbers('Violations', 'failed'),
    ],
  }).element;
}

/** What programs assert, over all timelines. */
function assertionsOf(assertions) {
  if (!assertions.length) return '';
  const ranks = { fail: 0, inconclusive: 1, pass: 2 };
  const place = (row) => (row.guest_location ? `${row.guest_location.file}:${row.guest_location.line}` : '');
  const rows = [...assertions].sort((a, b) => ranks[a.verdict] - ranks[b.verdict]);
  return section('assertions', 'SDK assertions', table({
    label: 'Assertions',
    rows,
    columns: [
      { title: 'Result', value: (row) => ranks[row.verdict], cell: (row) => badge(row.verdict) },
      { title: 'Assertion', kind: 'name', value: (row) => row.name },
      { title: 'Timelines true', kind: 'number', down: true, value: (row) => row.counts.passed, cell: (row) => count(row.counts.passed) },
      { title: 'Timelines false', kind: 'number', down: true, value: (row) => row.counts.failed, cell: (row) => count(row.counts.failed) },
      { title: 'Location', kind: 'less', value: place },
    ],
  }).element);
}
