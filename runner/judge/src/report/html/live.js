// A search while it goes on: the same parts as in its report, made anew whenever there is news.

const main = document.getElementById('main');
const trouble = document.getElementById('trouble');
/** The last news: when they came, and how many branches there were. */
let last = null;
/** The parts of the page by name: each element, and the data of which it was made. */
const parts = new Map();
// Placeholders fix the order, since workers can appear before the first results.
for (const name of ['summary', 'findings', 'progress', 'runs', 'run', 'workers', 'exploration', 'assertions']) put(name, null, () => null);

/** Asks for news, again if the connection is lost. */
function follow() {
  const source = new EventSource('events');
  source.addEventListener('message', (event) => {
    trouble.hidden = true;
    show(JSON.parse(event.data));
  });
  source.addEventListener('error', () => {
    trouble.hidden = false;
    trouble.textContent = 'Lost the connection to chaosrun. Showing the last update.';
  });
}

function show(news) {
  put('workers', { fleet: news.fleet, ended: news.ended }, workersSection);
  if (news.runs) return showRuns(news);
  const { exploration, findings } = news;
  const verdict = findings.length ? 'fail' : 'inconclusive';
  document.documentElement.dataset.verdict = verdict;
  const going = news.ended ? 'finished' : 'running';
  document.getElementById('verdict').replaceChildren(badge(verdict, findings.length ? 'failed' : going));
  const found = findings.length ? `${counted(findings.length, 'property', 'properties')} violated` : 'No violations so far';
  const waiting = news.fleet ? 'Waiting for the first results' : 'Waiting for the nodes to become ready';
  const begins = news.ended ? 'The report is ready' : waiting;
  document.getElementById('headline').textContent = exploration ? found : begins;
  document.title = `${findings.length ? '✗' : '…'} ${news.name || 'chaosrun'}`;
  if (!exploration) {
    // A single run has no news but its report.
    if (news.ended) put('summary', 'ended', () => h('p', {}, 'The run has finished: ', h('a', { href: 'files/report.html' }, 'report.html')));
    return;
  }
  // An update of the workers alone must not restart the measurement of the speed.
  put('summary', { ...news, fleet: null }, summaryOf);
  put('findings', findings, findingsOf);
  put('progress', exploration, searchProgress);
  put('exploration', exploration, explorationOf);
  put('assertions', news.assertions, assertionsOf);
}

/** Runs with many seeds. */
function showRuns(news) {
  const failed = news.runs.filter((run) => run.verdict !== 'pass').length;
  const verdict = failed ? 'fail' : 'inconclusive';
  document.documentElement.dataset.verdict = verdict;
  const going = news.ended ? 'finished' : 'running';
  document.getElementById('verdict').replaceChildren(badge(verdict, failed ? 'failed' : going));
  const of = `${count(news.runs.length)} of ${counted(news.wanted, 'run')}`;
  document.getElementById('headline').textContent = `${of} done, ${failed ? `${count(failed)} did not pass` : 'no failures so far'}`;
  document.title = `${failed ? '✗' : '…'} ${news.name}`;
  put('summary', news, ({ name, file, ended }) => h('section', { className: 'summary', 'aria-label': 'Summary' },
    h('p', { className: 'tested' }, h('b', {}, name), ` ${file}`),
    facts([['Report', ended ? h('a', { href: 'files/report.html' }, 'report.html') : 'available when all runs have finished']])));
  put('runs', { runs: news.runs, left_out: 0 }, (overview) => {
    const runs = runsOf(overview, (run) => {
      runs.mark(run.number);
      put('run', run, runTold);
      parts.get('run').element.scrollIntoView({ block: 'nearest' });
    });
    return runs.element;
  });
}

/** A run that somebody has chosen. */
function runTold({ seed, verdict, trouble, commands }) {
  return section('run', `Seed ${seed}`,
    h('p', {}, badge(verdict), ' ', trouble ? [h('b', {}, trouble.what), ` ${trouble.why}`] : 'no property was violated in this run'),
    trouble ? Object.entries(commands).map(([title, text]) => h('div', {}, h('h3', {}, title), command(text))) : null);
}

/** Makes a part of the page anew if there is news for it. Whoever reads or uses another one is left alone. */
function put(name, data, make) {
  const text = JSON.stringify(data);
  const before = parts.get(name);
  if (before && before.text === text) return;
  const element = make(data) || h('section', { hidden: true });
  if (before) replace(before.element, element);
  else main.append(element);
  parts.set(name, { text, element });
}

/** Replaces an element. What has the focus in it gives it to what stands there now. */
function replace(before, after) {
  const way = [];
  const focused = before.contains(document.activeElement) ? document.activeElement : before;
  for (let at = focused; at !== before; at = at.parentElement) way.unshift([...at.parentElement.children].indexOf(at));
  const caret = focused.selectionStart;
  const offsets = [...before.querySelectorAll('.scrolls')].map((list) => [list.scrollLeft, list.scrollTop]);
  before.replaceWith(after);
  after.querySelectorAll('.scrolls').forEach((list, index) => list.scrollTo(...(offsets[index] ?? [0, 0])));
  const now = way.reduce((at, index) => at && at.children[index], after);
  if (!way.length || !now) return;
  now.focus({ preventScroll: true });
  if (now.setSelectionRange) now.setSelectionRange(caret, caret);
}

/** What is searched, and how far it came. */
function summaryOf({ name, file, rounds, islands, ended, exploration }) {
  return h('section', { className: 'summary', 'aria-label': 'Summary' },
    h('p', { className: 'tested' }, h('b', {}, name), ` ${file}`),
    facts([
      ['Rounds', `${count(exploration.rounds.length)} of ${count(rounds)}`],
      ['Islands', islands ? count(islands) : null],
      ['Branches', `${count(exploration.branches)}${speed(exploration.branches, ended)}`],
      ['Report', ended ? h('a', { href: 'files/report.html' }, 'report.html') : 'available when the search has finished'],
    ]));
}

/** How many branches a second there were since the last news. */
function speed(branches, ended) {
  const now = performance.now();
  const before = last;
  last = { now, branches };
  if (ended || !before || branches <= before.branches) return '';
  return `, ${short(((branches - before.branches) * 1000) / (now - before.now), 1)} per second`;
}

/** The properties that were violated. Expanded rows stay so when another one is added. */
function findingsOf(findings) {
  if (!findings.length) return '';
  const expanded = parts.get('findings').element.querySelectorAll('tr:has(.open[aria-expanded="true"]) > .name');
  const open = new Set([...expanded].map((cell) => cell.textContent));
  return section('findings', 'Findings', table({
    label: 'Findings',
    rows: findings,
    columns: [
      { title: 'Property', kind: 'name', value: (row) => row.property },
      numbers('Since power-on', 'at_ns', (ns) => moment(ns)),
      { ...numbers('First in round', 'round'), kind: 'number less' },
      { title: 'Strategy', kind: 'less', value: (row) => ARMS[row.arm] || row.arm },
    ],
    detail: findingTold,
    open: (row) => open.has(row.property),
  }).element);
}

/** What happened in a finding, once it was run by itself. */
function findingTold({ told }) {
  if (!told) return h('p', {}, 'Details appear once the finding has been replayed.');
  const { finding, page, commands } = told;
  return h('div', { className: 'about' },
    h('p', { className: 'reason' }, finding.summary),
    evidenceOf(finding.evidence),
    storyOf(finding, null),
    scheduleOf(finding.faults),
    page ? h('p', {}, h('a', { href: `files/${page}` }, 'Full report of this run')) : null,
    Object.entries(commands).map(([title, text]) => h('div', {}, h('h3', {}, title), command(text))));
}

follow();
