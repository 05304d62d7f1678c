// The dashboard's section about the workers of a distributed search or sweep.

// @ts-check
/* global h, badge, count, counted, facts, numbers, section, table */
/* exported workersSection */

/**
 * @typedef {Object} FleetWorker
 * @property {string} name
 * @property {number} slots
 * @property {number} running
 * @property {number} completed
 * @property {boolean} live
 * @property {?string} excluded The reason why its results are rejected.
 * @property {number} unchecked The number of its accepted results that no other worker repeated.
 */

/**
 * @typedef {Object} Fleet
 * @property {boolean} connected Whether the coordinator can reach the server.
 * @property {number} queued
 * @property {number} running
 * @property {number} completed
 * @property {number} reissued
 * @property {number} audited
 * @property {number} jobs_per_minute
 * @property {FleetWorker[]} workers
 */

/** The number of rows that `.collapsed` in style.css leaves visible. */
const COLLAPSED_ROWS = 12;
const NAME_ORDER = new Intl.Collator('en', { numeric: true });
/** Outlives the section, which every update replaces. */
let showAllWorkers = false;

/**
 * @param {Object} status
 * @param {?Fleet} status.fleet
 * @param {boolean} status.ended
 * @returns {?HTMLElement}
 */
function workersSection({ fleet, ended }) {
  if (!fleet) return null;
  const active = fleet.workers.filter((worker) => worker.live && worker.excluded === null);
  const excluded = fleet.workers.filter((worker) => worker.excluded !== null).length;
  const slots = active.reduce((sum, worker) => sum + worker.slots, 0);
  const present = ended ? `${count(fleet.workers.length)} took part`
    : `${count(active.length)} with ${counted(slots, 'slot')}`;
  let warning = null;
  if (!fleet.connected) warning = 'The coordinator has lost the NATS server and is reconnecting.';
  else if (!active.length) warning = 'No worker is available. Jobs wait until one joins.';
  return section('workers', 'Workers',
    // Always present, because the focus is restored by position after an update.
    h('p', { className: 'callout', hidden: ended || !warning }, warning),
    facts([
      ['Workers', excluded ? `${present}, ${count(excluded)} excluded` : present],
      ['Throughput', ended ? null : `${counted(fleet.jobs_per_minute, 'job')} in the last minute`],
      ['Jobs running', ended ? null : count(fleet.running)],
      ['Jobs queued', ended ? null : count(fleet.queued)],
      ['Jobs completed', count(fleet.completed)],
      ['Reissued', count(fleet.reissued)],
      ['Audited', count(fleet.audited)],
    ]),
    fleet.workers.length ? workersTable(fleet.workers, ended) : null);
}

/**
 * Sorting and filtering apply to all workers, also while only the first rows are visible.
 * @param {FleetWorker[]} workers
 * @param {boolean} ended
 * @returns {HTMLElement}
 */
function workersTable(workers, ended) {
  /** @type {(worker: FleetWorker) => number} */
  const rank = (worker) => (worker.excluded !== null ? 0 : worker.live || ended ? 1 : 2);
  const rows = [...workers].sort((a, b) => rank(a) - rank(b) || NAME_ORDER.compare(a.name, b.name));
  const columns = [
    { title: 'Worker', value: (/** @type {FleetWorker} */ worker) => worker.name },
    { title: 'State', value: rank, cell: (/** @type {FleetWorker} */ worker) => workerState(worker, ended) },
    { ...numbers('Slots', 'slots'), kind: 'number less' },
    ...(ended ? [] : [{ ...numbers('Running', 'running'), kind: 'number less' }]),
    numbers('Completed', 'completed'),
  ];
  const toggle = h('button', { type: 'button', className: 'more', hidden: rows.length <= COLLAPSED_ROWS });
  const list = table({
    label: 'Workers', rows, columns, detail: undefined, open: undefined, filtered: undefined,
  });
  const element = h('div', {}, list.element, toggle);
  /** @param {boolean} all */
  function expand(all) {
    showAllWorkers = all;
    element.classList.toggle('collapsed', !all);
    toggle.textContent = all ? `Show only ${COLLAPSED_ROWS} rows` : 'Show all rows';
  }
  toggle.addEventListener('click', () => expand(!showAllWorkers));
  expand(showAllWorkers);
  return element;
}

/**
 * @param {FleetWorker} worker
 * @param {boolean} ended
 * @returns {string | Array<?(HTMLElement | string)>}
 */
function workerState({ excluded, unchecked, live, running }, ended) {
  if (excluded !== null) {
    const note = `${counted(unchecked, 'earlier result')} accepted without an audit`;
    const warning = unchecked ? h('p', { className: 'notes' }, note) : null;
    return [badge('fail', 'excluded'), ` ${excluded}`, warning];
  }
  if (ended) return 'finished';
  if (!live) return 'offline';
  return running ? 'busy' : 'idle';
}
