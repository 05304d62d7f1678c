// The two clocks on which a run's times can be read: since power-on, and the scenario's, which starts when all
// nodes are ready. Only times on the scenario's clock have a sign.

// @ts-check
/* global h, moment */
/* exported clockLabel, clockSwitch */

const runClock = {
  /** @type {?number} When the nodes of the shown run were ready, if ever. */
  readyNs: null,
  sinceReady: false,
};

/** @returns {?number} The start of the scenario's clock, if that clock is selected. */
function clockOrigin() {
  return runClock.sinceReady ? runClock.readyNs : null;
}

/**
 * Formats a time on the selected clock, or on the one that starts at `origin`.
 * @param {number} ns Since power-on.
 */
function clockTime(ns, decimals = 3, origin = clockOrigin()) {
  if (origin === null) return moment(ns, decimals);
  return `${ns < origin ? '−' : '+'}${moment(Math.abs(ns - origin), decimals)}`;
}

/**
 * A time that follows the selected clock.
 * @param {number} ns
 * @returns {HTMLElement}
 */
function clockLabel(ns, decimals = 3) {
  return h('time', { 'data-ns': ns, 'data-decimals': decimals }, clockTime(ns, decimals));
}

/** @returns {HTMLElement} */
function clockSwitch() {
  const select = h('select', { id: 'clock', onchange: change },
    h('option', {}, 'since power-on'),
    h('option', { selected: clockOrigin() !== null, disabled: runClock.readyNs === null }, 'since ready'));
  function change() {
    runClock.sinceReady = select.selectedIndex === 1;
    for (const label of document.querySelectorAll('time')) {
      label.textContent = clockTime(Number(label.dataset.ns), Number(label.dataset.decimals));
    }
    dispatchEvent(new Event('redraw'));
  }
  const title = 'Commands count from power-on. A scenario counts from when all nodes are ready.';
  return h('label', { title }, 'Times ', select);
}
