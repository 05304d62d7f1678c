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
  'call-sites': 'faults at call sites',
  'crash-states': 'crash states at flushes',
  transitions: 'faults after changes of state',
};

/** All runs, a row for each scenario or variant and a square for each seed. `chosen` shows a run. */
function runsOf(overview, chosen) {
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
      h('td', {}, failed || runs.length === 1 ? sum : 'all passed'));
  });
  const grid = h('div', { className: 'scrolls' }, h('table', { className: 'grid', 'aria-label': 'Runs' }, h('tbody', {}, rows)));
  const left = overview.left_out
    ? h('p', { className: 'hint' }, `${counted(overview.left_out, 'more run')} omitted to limit the size of this page; see report.json.`)
    : null;
  const element = section('runs', 'Runs', grid, left, troublesOf(overview, chosen));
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
    growthOf(explored.rounds),
    treeOf(explored),
    armsOf(explored.arms),
    callSitesOf(explored.call_sites ?? []),
    explored.networks.length ? networksOf(explored.networks) : null);
}

/** The call sites, with the number of faults that were tried at each. */
function callSitesOf(rows) {
  if (!rows.length) return null;
  const tried = rows.filter((row) => row.tried > 0).length;
  return h('details', {},
    h('summary', {}, `Faults were tried at ${count(tried)} of ${counted(rows.length, 'call site')}`),
    table({
      label: 'Call sites',
      rows,
      columns: [
        { title: 'Program', value: (row) => row.program },
        { title: 'Call', value: (row) => row.syscall },
        { title: 'File or port', value: (row) => `${row.file ?? row.port ?? ''}` },
        { title: 'Site', value: (row) => `${row.site}` },
        numbers('Possible faults', 'faults'),
        numbers('Tried', 'tried'),
      ],
    }).element);
}

/** How many states were known after each round, with the rounds that violated something. */
function growthOf(rounds) {
  if (rounds.length < 2) return null;
  const [width, height, left, below] = [720, 200, 52, 24];
  const most = Math.max(...rounds.map((round) => round.cells), 1);
  const x = (round) => left + (round / (rounds.length - 1)) * (width - left - 16);
  const y = (cells) => 12 + (1 - cells / most) * (height - below - 12);
  const line = rounds.map((round, number) => `${short(x(number), 1)},${short(y(round.cells), 1)}`).join(' ');
  const failed = rounds.map((round, number) => [round, number]).filter(([round]) => round.failed);
  const marks = failed.map(([round, number]) => svg('g', { class: 'found' },
    svg('title', {}, `Round ${number + 1}: ${counted(round.failed, 'branch', 'branches')} violated a property`),
    svg('circle', { cx: x(number), cy: y(round.cells), r: 5 })));
  const ticks = [0, Math.round(most / 2), most].map((cells) => svg('g', {},
    svg('line', { x1: left, x2: width - 16, y1: y(cells), y2: y(cells), class: 'rule' }),
    svg('text', { x: left - 8, y: y(cells) + 4, 'text-anchor': 'end' }, count(cells))));
  const ends = [
    svg('text', { x: left, y: height - 6 }, 'round 1'),
    svg('text', { x: width - 16, y: height - 6, 'text-anchor': 'end' }, count(rounds.length)),
  ];
  const label = `From ${count(rounds[0].cells)} to ${count(most)} states in ${count(rounds.length)} rounds`;
  const chart = svg('svg', { viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': label },
    ticks, ends, svg('polyline', { points: line, class: 'growth' }), marks);
  const list = table({
    label: 'Rounds',
    rows: rounds.map((round, number) => ({ number: number + 1, ...round })),
    filtered: true,
    columns: [numbers('Round', 'number'), numbers('States', 'cells'), numbers('New', 'new'), numbers('Violations', 'failed')],
  });
  return h('figure', {},
    h('figcaption', {}, 'Distinct states by round. ', failed.length ? 'Dots mark rounds with a violation. ' : '',
      rounds.some((round, number) => number && round.cells < rounds[number - 1].cells)
        ? 'The count drops where the search merged states because there were too many.' : ''),
    chart,
    h('details', {}, h('summary', {}, 'Show as a table'), list.element));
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
