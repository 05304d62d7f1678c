// Draws a dependency cycle: the transactions from top to bottom, and an arrow back to the first one.

/* global h, svg, client, counted */
/* exported cycleDrawing */

const CYCLE_ROW = 72;
const CYCLE_BOX = 28;
const CYCLE_LEFT = 36;
const CYCLE_MAX_CHARS = 130;

/**
 * @param {Object[]} steps
 * @param {Object} steps[].transaction A `HistoryOperation` of the report.
 * @param {string} steps[].dependency
 * @returns {HTMLElement}
 */
function cycleDrawing(steps) {
  const labels = steps.map(({ transaction }, at) =>
    `T${at + 1} · ${client(transaction)} · ${transaction.result ?? `${transaction.argument} (outcome unknown)`}`);
  const longest = Math.max(...labels.map((label) => label.length), ...steps.map((step) => step.dependency.length));
  const boxWidth = 6.7 * Math.min(longest, CYCLE_MAX_CHARS) + 40;
  const text = (x, y, full) => svg('text', { x, y }, svg('title', {}, full),
    full.length > CYCLE_MAX_CHARS ? `${full.slice(0, CYCLE_MAX_CHARS - 1)}…` : full);
  const rows = steps.map((step, at) => {
    const top = at * CYCLE_ROW + 2;
    const start = `M${CYCLE_LEFT + 16} ${top + CYCLE_BOX}`;
    const arrow = at + 1 < steps.length
      ? `${start} V${top + CYCLE_ROW} m-5 -8 l5 8 l5 -8`
      : `${start} v22 H8 V${2 + CYCLE_BOX / 2} H${CYCLE_LEFT} m-8 -5 l8 5 l-8 5`;
    return svg('g', {},
      svg('g', { class: 'operation' },
        svg('rect', { x: CYCLE_LEFT, y: top, width: boxWidth, height: CYCLE_BOX, rx: 4 }),
        text(CYCLE_LEFT + 8, top + 18, labels[at])),
      svg('path', { d: arrow, class: 'way' }),
      text(CYCLE_LEFT + 28, top + CYCLE_BOX + 25, step.dependency));
  });
  const title = `A cycle of ${counted(steps.length, 'transaction')}`;
  const [width, height] = [CYCLE_LEFT + boxWidth + 2, steps.length * CYCLE_ROW - 8];
  const viewBox = `0 0 ${width} ${height}`;
  return h('figure', { className: 'history' },
    h('figcaption', {}, title, '. Each must precede the next, so none of them can be first.'),
    h('div', { className: 'scrolls' }, svg('svg', { viewBox, width, height, role: 'img', 'aria-label': title }, rows)));
}
