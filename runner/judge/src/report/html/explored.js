// Many runs: the grid of their verdicts, and what a search of timelines came to.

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
    badge(verdict), ' ', h('b', {}, prose(what)), ' ', prose(why), ' ',
    h('span', { className: 'seeds' }, `in ${counted(runs.length, 'run')}: `,
      runs.slice(0, first).map((run) => h('button', { type: 'button', onclick: () => chosen(run) }, `seed ${run.seed}`)),
      runs.length > first ? ` and ${count(runs.length - first)} more` : ''));
  const sorted = [...troubles].sort((a, b) => b[1].runs.length - a[1].runs.length);
  return h('ul', { className: 'troubles' }, sorted.slice(0, 30).map(line));
}

/** What a run, a sweep or a search has exercised, after the facts of its own in `pairs`. */
function accountOf(account, pairs = []) {
  const { facts: figures = [], kinds = [], canaries = {} } = account ?? {};
  const capital = (name) => name[0].toUpperCase() + name.slice(1);
  const kind = ({ kind: name, injected, effective, skipped }) => {
    const idle = injected - effective;
    const verb = name.startsWith('action') ? 'did not succeed' : 'without effect';
    const told = [idle > 0 ? `${count(idle)} ${verb}` : '', skipped ? `${count(skipped)} skipped` : ''].filter(Boolean);
    return h('span', { className: 'chip' }, `${name} `, h('b', {}, count(injected)), told.length ? ` (${told.join(', ')})` : '');
  };
  const sorted = [...kinds].sort((a, b) => b.injected - a.injected);
  return facts([
    ...pairs,
    ...figures.map(([name, value]) => [capital(name), value]),
    kinds.length ? ['By kind', h('span', { className: 'chips' }, sorted.map(kind))] : ['Faults', account ? 'none' : null],
    ...Object.entries(canaries).map(([name, catchers]) =>
      ['Canary', `${name}: ${catchers.length ? `caught by ${catchers.join(', ')}` : 'missed'}`]),
  ]);
}

/** What all branches of a search came to. */
function explorationOf(explored) {
  return section('exploration', 'Whole search',
    explored.ended ? h('p', {}, 'The search stopped because ', prose(explored.ended), '.') : null,
    accountOf(explored.account, [
      ['Branches', count(explored.branches)],
      ['Virtual time', duration(explored.virtual_time_ns)],
      ...(explored.goals ?? []).map(({ goal, value }) => [goal, value === null ? 'never published' : `${value}`]),
      ['Search seed', explored.seed],
    ]),
    explored.trials ? trialsOf(explored.trials) : null,
    searchProgress(explored));
}

/** The reactions against the classes of faults that interrupt them, and the single faults. */
function trialsOf({ singles, reactions, requests = {}, undelayed_retries: retries = {} }) {
  const part = ({ tried, all }) => `${count(tried)} of ${count(all)}`;
  const byRequest = Object.entries(requests).map(([fault, interruptions]) => ({ fault, interruptions }));
  const rows = byRequest.length ? byRequest : reactions;
  const classes = [...new Set(rows.flatMap((row) => Object.keys(row.interruptions)))].sort();
  const column = (name) => ({
    title: name,
    kind: 'number',
    down: true,
    value: (row) => row.interruptions[name]?.tried ?? -1,
    cell: (row) => (row.interruptions[name] ? part(row.interruptions[name]) : ''),
  });
  const title = byRequest.length ? 'Request' : 'Reaction to';
  const columns = [{ title, kind: 'name', value: (row) => row.fault }, ...classes.map(column)];
  const single = ([name, tried]) => h('span', { className: 'chip' }, `${name} `, h('b', {}, part(tried)));
  return h('div', { id: 'trials' },
    h('h3', {}, 'Single faults, by the roles at which they were tried'),
    h('p', { className: 'chips' }, Object.entries(singles).map(single)),
    h('h3', {}, 'Interruptions, by the moments at which they were tried'),
    table({ label: 'Interruptions', rows, columns, filtered: true }).element,
    Object.entries(retries).map(([request, times]) =>
      h('p', {}, `${request}: retried ${count(times)} times in a row without a delay, while it got errors`)));
}

/** Whether a search still finds new code, and how many of its call sites it has tried. */
function searchProgress({ rounds, coverage, cells, call_sites: sites }) {
  const [key, unit] = coverage ? ['coverage', 'edge'] : ['cells', 'distinct state'];
  // One round shows no growth. Dense timelines aim at calls without listing them.
  const grows = rounds.length > 1 && (coverage > 0 || cells > 1);
  const part = (id, title, content) => h('div', { id }, h('h3', {}, title), content);
  return h('div', { className: 'progress' },
    grows ? part('growth', 'Coverage growth', growthOf(rounds, key, unit)) : null,
    sites.length ? part('call-sites', 'Call sites tried', callSitesOf(sites)) : null);
}

/** The call sites, with the number of faults that were tried at each. */
function callSitesOf(rows) {
  const tried = rows.filter((row) => row.tried > 0).length;
  const sum = (key) => rows.reduce((total, row) => total + row[key], 0);
  const calls = new Map();
  for (const row of rows) {
    const known = calls.get(row.call) ?? { ...row, sites: 0, tried: 0, faults: 0 };
    calls.set(row.call, { ...known, sites: known.sites + 1, tried: known.tried + row.tried, faults: known.faults + row.faults });
  }
  return [
    h('p', {}, h('b', {}, `${count(tried)} of ${counted(rows.length, 'call site')}`),
      `, with ${count(sum('tried'))} of ${counted(sum('faults'), 'possible fault')}`),
    table({
      label: 'Call sites',
      rows: [...calls.values()],
      columns: [
        { title: 'Call', value: (row) => row.call },
        { ...numbers('Faults tried', 'tried'), cell: (row) => `${count(row.tried)} of ${count(row.faults)}` },
        numbers('Sites', 'sites'),
      ],
    }).element,
  ];
}

/** A chart of the field `key` of each round, with the rounds that violated something. */
function growthOf(rounds, key, unit) {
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

/** What programs assert, over all timelines. */
function assertionsOf(assertions) {
  if (!assertions.length) return '';
  const ranks = { fail: 0, inconclusive: 1, pass: 2 };
  const place = (row) => (row.guest_location ? `${row.guest_location.file}:${row.guest_location.line}` : '');
  const rows = [...assertions].sort((a, b) => ranks[a.verdict] - ranks[b.verdict]);
  return section('assertions', 'SDK assertions in the whole search', table({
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
