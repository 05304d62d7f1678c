// Mouse and fingers on the timeline.

/** Moves a timeline by one pointer, zooms it by two, and chooses events by a click. */
function pointersOf(timeline) {
  const { canvas } = timeline;
  const down = new Map();
  let start = null;

  canvas.addEventListener('pointerdown', (event) => {
    down.set(event.pointerId, event.offsetX);
    canvas.setPointerCapture(event.pointerId);
    const whole = event.offsetY < OVERVIEW;
    start = { x: event.offsetX, moved: false, whole, view: timeline.view, xs: [...down.values()] };
    if (whole) centre(event.offsetX);
  });

  canvas.addEventListener('pointermove', (event) => {
    if (!down.has(event.pointerId)) {
      timeline.hover = under(event);
      timeline.draw();
      return;
    }
    down.set(event.pointerId, event.offsetX);
    if (start.whole) {
      centre(event.offsetX);
    } else if (down.size === 2) {
      pinch();
    } else {
      start.moved ||= Math.abs(event.offsetX - start.x) > 4;
      const { from, to } = start.view;
      const room = timeline.layout.width - timeline.layout.gutter;
      const by = ((start.x - event.offsetX) / room) * (to - from);
      if (start.moved) timeline.show(from + by, to + by);
    }
  });

  const up = (event) => {
    const clicked = event.type === 'pointerup' && down.size === 1 && start && !start.moved && !start.whole;
    down.delete(event.pointerId);
    if (down.size === 1) start = { ...start, x: [...down.values()][0], moved: true, view: timeline.view };
    const hit = clicked && under(event);
    if (hit && hit.index !== undefined) timeline.select(hit.index);
  };
  canvas.addEventListener('pointerup', up);
  canvas.addEventListener('pointercancel', up);
  canvas.addEventListener('pointerleave', () => {
    timeline.hover = null;
    timeline.draw();
  });
  canvas.addEventListener('dblclick', (event) => timeline.zoom(0.4, timeline.momentAt(event.offsetX)));

  /** Brings the part of the whole run into view on which the pointer is. */
  function centre(x) {
    const at = timeline.momentAt(x, true);
    const half = (timeline.view.to - timeline.view.from) / 2;
    timeline.show(at - half, at + half);
  }

  /** The moments under two fingers stay there. */
  function pinch() {
    const [a, b] = [...down.values()].sort((left, right) => left - right);
    const [first, second] = [...start.xs].sort((left, right) => left - right);
    const { from, to } = start.view;
    const { gutter, width } = timeline.layout;
    const each = (to - from) / (width - gutter);
    const factor = Math.max(second - first, 10) / Math.max(b - a, 10);
    const held = from + ((first + second) / 2 - gutter) * each;
    const left = held - ((a + b) / 2 - gutter) * each * factor;
    timeline.show(left, left + (to - from) * factor);
  }

  /** What is under the pointer: a fault, a state, or the nearest event of the lane. */
  function under({ offsetX: x, offsetY: y }) {
    const { layout, lanes, picks } = timeline;
    if (!layout || x < layout.gutter || y < OVERVIEW) return null;
    const ns = timeline.momentAt(x);
    const message = timeline.withMessages && messageAt(timeline, x, y);
    if (message) return { ns, y, text: messageTold(message, lanes) };
    const lane = layout.lanes.find((one) => y >= one.y && y < one.y + one.height);
    if (!lane) return { ns, y, text: clockTime(ns, 6) };
    const { states } = lanes.nodes[lane.number];
    const row = lane.rows[Math.floor((y - lane.y - STATE) / FAULT)];
    const reach = ((timeline.view.to - timeline.view.from) * 6) / layout.width;
    if (y < lane.y + STATE) {
      const state = states.find((one) => one.from <= ns && ns < one.to);
      const detail = state && state.detail ? `: ${state.detail}` : '';
      return { ns, y, text: state ? `${state.name}${detail}` : 'off' };
    }
    const fault = row && row.find((one) => one.from - reach <= ns && ns <= (one.to || one.from) + reach);
    if (fault) return { ns, y, text: faultTold(fault), index: markOf(fault) };
    if (row) return { ns, y, text: clockTime(ns, 6) };
    const own = picks.each[lane.number];
    const place = firstFrom(lanes, own, ns);
    const near = [own[place - 1], own[place]].filter((index) => index !== undefined);
    near.sort((a, b) => Math.abs(lanes.at[a] - ns) - Math.abs(lanes.at[b] - ns));
    const [index] = near;
    if (index === undefined || Math.abs(lanes.at[index] - ns) > reach * 3) return { ns, y, text: clockTime(ns, 6) };
    return { ns, y, index, text: `${clockTime(lanes.at[index], 6)} ${lanes.texts[lanes.text[index]]}` };
  }

  /** The event that tells of a fault's beginning. */
  function markOf(fault) {
    const { lanes, picks } = timeline;
    for (let place = firstFrom(lanes, picks.all, fault.from); place < picks.all.length; place++) {
      const index = picks.all[place];
      if (lanes.at[index] > fault.from) return undefined;
      if (lanes.texts[lanes.text[index]].startsWith(fault.name)) return index;
    }
    return undefined;
  }
}

/** The message whose line is at a place. */
function messageAt({ lanes, view, layout }, x, y) {
  const room = layout.width - layout.gutter - 2;
  const place = (ns) => layout.gutter + ((ns - view.from) / (view.to - view.from)) * room;
  const nodes = layout.lanes.map((lane) => lane.number);
  const near = ({ from, to }) => {
    const [width, height] = [to[0] - from[0], to[1] - from[1]];
    const part = ((x - from[0]) * width + (y - from[1]) * height) / (width * width + height * height || 1);
    const along = Math.min(Math.max(part, 0), 1);
    return Math.hypot(from[0] + along * width - x, from[1] + along * height - y);
  };
  const lines = (messageLines({ lanes, view, nodes }, layout, place) || []).map((line) => [near(line), line.message]);
  const [distance, message] = lines.reduce((best, line) => (line[0] < best[0] ? line : best), [Infinity, null]);
  return distance < 5 ? message : null;
}

/** A message in a line. */
function messageTold({ at, arrival, from, to, text }, { nodes, texts }) {
  const end = arrival === null ? 'dropped' : `took ${duration(arrival - at)}`;
  return `${clockTime(at, 6)} ${nodes[from].name} → ${nodes[to].name}  ${texts[text]}, ${end}`;
}

/** A fault in a line. */
function faultTold(fault) {
  const lasted = fault.to === null ? '' : ` for ${duration(fault.to - fault.from)}`;
  const nothing = fault.nothing ? `, had no effect: ${fault.nothing}` : '';
  return `${fault.name}${lasted}${nothing} · ${fault.about}`;
}

/** The colours of the page's style, which are others in the dark and on paper. */
function colorsOf(element) {
  const style = getComputedStyle(element);
  const color = (name) => style.getPropertyValue(`--${name}`).trim();
  const names = ['page', 'ink', 'text', 'soft', 'grid', 'lane', 'phase', 'ready', 'booting', 'paused', 'down',
    'console', 'event', 'value', 'assertion', 'violation', 'fault', 'node'];
  const colors = Object.fromEntries(names.map((name) => [name, color(name)]));
  return {
    ...colors,
    bootingInk: color('booting-ink'),
    pausedInk: color('paused-ink'),
    downInk: color('down-ink'),
    faultSoft: color('fault-soft'),
    faultInk: color('fault-ink'),
    nodes: [1, 2, 3, 4, 5, 6].map((number) => color(`node-${number}`)),
  };
}
