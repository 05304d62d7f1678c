// Operations that no order explains, drawn as bars: whatever overlaps may have happened in either order.

const OPERATION_HEIGHT = 30;
const OPERATION_UNIT = 74;
/** Bars are wide enough for labels of up to this length. */
const LABEL_CHARS = 44;

/** Draws a part of a history: a row for each client, a bar for each operation. */
function historyDrawing(part) {
  const operations = part.operations;
  const clients = [...new Set(operations.map(client))].sort();
  // What counts is which operation began before which other one ended. So moments are drawn by their order, and
  // not by their distance, which is often a thousandth of another one.
  const moments = operations.flatMap((one) => [one.invoked_ns, one.returned_ns]);
  const known = [...new Set(moments.filter((at) => at !== null))].sort((a, b) => a - b);
  const left = 12 + 7.2 * Math.max(...clients.map((name) => name.length));
  const rank = (at) => (at === null ? known.length : known.indexOf(at));
  const needed = (one) => (6.7 * Math.min(told(one).length, LABEL_CHARS) + 10) / Math.max(rank(one.returned_ns) - rank(one.invoked_ns), 1);
  const unit = Math.max(OPERATION_UNIT, ...operations.map(needed));
  const x = (at) => left + unit * rank(at);
  const width = x(null) + 12;
  const height = clients.length * OPERATION_HEIGHT + 26;
  const rows = clients.map((name, row) => {
    const y = row * OPERATION_HEIGHT + 18;
    const line = svg('line', { x1: left, x2: width, y1: y, y2: y, class: 'rule' });
    return svg('g', {}, line, svg('text', { x: 4, y: y + 4 }, name));
  });
  const bars = operations.map((one) => {
    const y = clients.indexOf(client(one)) * OPERATION_HEIGHT + 7;
    const [from, to] = [x(one.invoked_ns), x(one.returned_ns)];
    const about = `${told(one)}, ${span(one)}`;
    const bar = svg('rect', { x: from, y, width: Math.max(to - from, 4), height: 22, rx: 4 });
    const room = Math.floor((to - from - 8) / 6.6);
    const label = told(one);
    const cut = label.length > room ? `${label.slice(0, Math.max(room - 1, 1))}…` : label;
    const text = svg('text', { x: from + 5, y: y + 15 }, cut);
    const open = one.returned_ns === null ? 'open' : '';
    return svg('g', { class: `operation ${open}` }, svg('title', {}, about), bar, text);
  });
  const key = operations[0].key === null ? '' : ` on key ${operations[0].key}`;
  const title = `${counted(operations.length, 'operation')}${key} with no valid order`;
  const viewBox = `0 0 ${width} ${height}`;
  const drawing = svg('svg', { viewBox, width, height, role: 'img', 'aria-label': title }, rows, bars);
  const list = operations.map((one) => h('li', {}, `${client(one)}: ${told(one)}, ${span(one)}`));
  return h('figure', { className: 'history' },
    h('figcaption', {}, title, part.minimal ? '; removing any one makes the rest linearizable' : '',
      '. Overlapping operations may have taken effect in either order. An open end marks an unknown outcome.'),
    h('div', { className: 'scrolls' }, drawing),
    h('details', {}, h('summary', {}, 'Show as text'), h('ul', {}, list)));
}

function client(operation) {
  return `${operation.node}/${operation.process}`;
}

function told({ f, argument, result, server }) {
  const asked = argument === 'null' ? f : `${f} ${argument}`;
  const answer = result === 'null' && argument !== 'null' ? 'ok' : result ?? '?';
  return `${asked} → ${answer}${server ? ` at ${server}` : ''}`;
}

function span({ invoked_ns, returned_ns }) {
  const end = returned_ns === null ? 'with an unknown outcome' : `to ${moment(returned_ns, 6)}`;
  return `from ${moment(invoked_ns, 6)} ${end}`;
}
