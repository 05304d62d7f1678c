// Draws the timeline. Everything is drawn anew whenever anything changes, in time that does not grow with the
// number of events: those that fall onto the same few pixels are one bar.

const OVERVIEW = 30;
/** A row of times, and below it one for the labels of failures and phases. */
const AXIS = 34;
const STATE = 15;
const FAULT = 16;
const EVENTS = 24;
const CURVE = 40;
/** Events that fall into so many pixels are drawn as one. */
const BAR = 3;
/** With more messages than that in view, nobody could follow one. */
const MAX_LINES = 2_000;
/** Of several kinds in one bar, the last of these is shown. */
const WEIGHTS = ['value', 'assertion', 'console', 'event', 'phase', 'node', 'fault', 'violation'];

/** Where everything is. `scene.nodes` are the numbers of the nodes that are shown. */
function layoutOf(scene, width) {
  const gutter = width < 600 ? 58 : 104;
  const layout = { width, gutter, lanes: [], curves: [] };
  let y = OVERVIEW + AXIS + 4;
  for (const number of scene.nodes) {
    const rows = scene.lanes.nodes[number].faults.slice(0, scene.nodes.length > 8 ? 2 : 5);
    const height = STATE + rows.length * FAULT + EVENTS + 10;
    layout.lanes.push({ number, y, height, rows });
    y += height;
  }
  for (const curve of scene.lanes.curves.slice(0, 8)) {
    layout.curves.push({ curve, y });
    y += CURVE + 8;
  }
  layout.height = y;
  return layout;
}

/** The lines of the messages that can be seen, from point to point; null if they are too many to tell apart. */
function messageLines({ lanes, view, nodes }, layout, x) {
  const middle = new Map(layout.lanes.map(({ number, y }) => [number, y + STATE / 2]));
  const seen = lanes.messages.filter(({ at, arrival, from, to }) =>
    at <= view.to && (arrival === null ? at : arrival) >= view.from && nodes.includes(from) && nodes.includes(to));
  if (seen.length > MAX_LINES) return null;
  return seen.map((message) => {
    const from = [x(message.at), middle.get(message.from)];
    const end = middle.get(message.to);
    // What was lost gets half of the way, at no time.
    const to = message.arrival === null ? [from[0] + 6, (from[1] + end) / 2] : [x(message.arrival), end];
    return { message, from, to };
  });
}

class Painter {
  constructor(context, scene, layout, colors) {
    Object.assign(this, { context, scene, layout, colors });
    const { from, to } = scene.view;
    const room = layout.width - layout.gutter - 2;
    this.x = (ns) => layout.gutter + ((ns - from) / (to - from)) * room;
    this.whole = (ns) => layout.gutter + (ns / scene.lanes.end) * room;
    this.clamped = (ns) => Math.min(Math.max(this.x(ns), layout.gutter), layout.width);
  }

  all() {
    const { context, layout, scene } = this;
    context.clearRect(0, 0, layout.width, layout.height);
    context.font = '11px ui-monospace, Menlo, Consolas, monospace';
    context.textBaseline = 'middle';
    this.letter = context.measureText('0').width;
    this.overview();
    this.axis();
    for (const lane of layout.lanes) this.lane(lane);
    if (scene.withMessages) this.messages();
    for (const place of layout.curves) this.curve(place);
    if (scene.selected !== null) this.upright(scene.lanes.at[scene.selected], this.colors.ink);
    this.milestones();
    if (scene.hover) this.hover();
  }

  rect(x, y, width, height, color) {
    this.context.fillStyle = color;
    this.context.fillRect(x, y, width, height);
  }

  /** Writes as much of a text as there is room for, and nothing if that is next to nothing. */
  write(text, x, y, room, color) {
    const letters = Math.floor(room / this.letter);
    if (letters < Math.min(text.length, 4)) return;
    const cut = text.length > letters ? `${text.slice(0, letters - 1)}…` : text;
    this.context.fillStyle = color;
    this.context.fillText(cut, x, y, room);
  }

  upright(ns, color, top = OVERVIEW + AXIS) {
    const x = this.x(ns);
    if (x < this.layout.gutter || x > this.layout.width) return;
    this.rect(Math.round(x), top, 1, this.layout.height - top, color);
  }

  /** The whole run in a strip, with the part that is shown below. */
  overview() {
    const { colors, layout, scene } = this;
    const room = layout.width - layout.gutter;
    const bars = new Uint32Array(Math.ceil(room / BAR) + 1);
    for (const index of scene.picks.all) {
      bars[Math.floor((this.whole(scene.lanes.at[index]) - layout.gutter) / BAR)]++;
    }
    this.rect(layout.gutter, 0, room, OVERVIEW - 4, colors.lane);
    bars.forEach((number, bar) => {
      if (!number) return;
      const height = Math.min(3 + 3 * Math.log2(number), OVERVIEW - 8);
      this.rect(layout.gutter + bar * BAR, OVERVIEW - 4 - height, BAR - 1, height, colors.soft);
    });
    for (const { at } of scene.lanes.failures) {
      this.rect(this.whole(at) - 1, 0, 2, OVERVIEW - 4, colors.violation);
    }
    const [left, right] = [this.whole(scene.view.from), this.whole(scene.view.to)];
    this.context.strokeStyle = colors.ink;
    this.context.lineWidth = 1.5;
    this.context.strokeRect(left + 0.75, 0.75, Math.max(right - left - 1.5, 3), OVERVIEW - 5.5);
    this.write(layout.gutter < 80 ? 'run' : 'whole run', 4, OVERVIEW / 2 - 2, layout.gutter - 8, colors.soft);
  }

  axis() {
    const { colors, layout, scene } = this;
    const span = scene.view.to - scene.view.from;
    const rough = (span * 70) / (layout.width - layout.gutter);
    const power = 10 ** Math.floor(Math.log10(rough));
    const step = power * [1, 2, 5, 10].find((factor) => factor * power >= rough);
    const decimals = Math.min(Math.max(0, Math.ceil(-Math.log10(step / 1e9) - 1e-9)), 9);
    const origin = clockOrigin() ?? 0;
    let free = 0;
    for (let ns = origin + Math.ceil((scene.view.from - origin) / step) * step; ns <= scene.view.to; ns += step) {
      const x = Math.round(this.x(ns));
      const text = clockTime(ns, decimals);
      const end = x + 4 + text.length * this.letter;
      this.rect(x, OVERVIEW + 2, 1, layout.height, colors.grid);
      if (x < free || end > layout.width) continue;
      this.write(text, x + 3, OVERVIEW + 8, end - x, colors.soft);
      free = end;
    }
  }

  lane({ number, y, height, rows }) {
    const { colors, layout, scene } = this;
    const node = scene.lanes.nodes[number];
    this.rect(0, y + height - 5, layout.width, 1, colors.grid);
    this.rect(2, y + 4, 4, 8, colors.nodes[number % colors.nodes.length]);
    this.write(node.name, 10, y + STATE / 2 + 1, layout.gutter - 12, colors.ink);
    for (const state of node.states) {
      const [from, to] = [this.clamped(state.from), this.clamped(state.to)];
      if (to <= from) continue;
      this.rect(from, y + 1, Math.max(to - from, 1), STATE - 3, colors[state.name]);
      if (state.name !== 'ready') {
        this.write(state.name, from + 4, y + STATE / 2, to - from - 6, colors[`${state.name}Ink`]);
      }
    }
    rows.forEach((row, index) => this.faults(row, y + STATE + index * FAULT));
    this.events(scene.picks.each[number], y + STATE + rows.length * FAULT, EVENTS);
  }

  faults(row, y) {
    const { colors, context, layout, scene } = this;
    row.forEach((fault, index) => {
      if (fault.from > scene.view.to) return;
      const from = this.x(fault.from);
      const next = row[index + 1];
      const room = (next ? this.x(next.from) : layout.width) - Math.max(from, layout.gutter);
      if (fault.to === null) {
        if (from < layout.gutter) return;
        context.fillStyle = colors.fault;
        context.beginPath();
        context.moveTo(from - 4, y + 2);
        context.lineTo(from + 4, y + 2);
        context.lineTo(from, y + FAULT - 4);
        context.fill();
        this.write(fault.name, from + 7, y + FAULT / 2, room - 8, colors.fault);
        return;
      }
      const [left, right] = [this.clamped(fault.from), this.clamped(fault.to)];
      if (right <= left) return;
      const width = Math.max(right - left, 2);
      this.rect(left, y + 1, width, FAULT - 3, fault.nothing ? colors.lane : colors.faultSoft);
      this.rect(left, y + 1, Math.min(2, width), FAULT - 3, colors.fault);
      this.write(fault.name, left + 6, y + FAULT / 2, width - 8, colors.faultInk);
    });
  }

  /** The events of a lane: bars, as high as there are many, with texts beside them where there is room. */
  events(picks, y, height) {
    const { colors, layout, scene } = this;
    const { lanes, view } = scene;
    const color = lanes.kinds.map((name) => colors[name]);
    const weight = lanes.kinds.map((name) => WEIGHTS.indexOf(name));
    const last = firstFrom(lanes, picks, view.to);
    let place = firstFrom(lanes, picks, view.from);
    while (place < last) {
      const first = place;
      const bar = Math.floor(this.x(lanes.at[picks[first]]) / BAR);
      let top = picks[first];
      for (; place < last && Math.floor(this.x(lanes.at[picks[place]]) / BAR) === bar; place++) {
        if (weight[lanes.kind[picks[place]]] > weight[lanes.kind[top]]) top = picks[place];
      }
      const size = Math.min(7 + 3 * Math.log2(place - first), height - 6);
      const x = bar * BAR;
      this.rect(x, y + height - 4 - size, BAR - 1, size, color[lanes.kind[top]]);
      const next = place < last ? this.x(lanes.at[picks[place]]) : layout.width;
      const more = place - first > 1 ? `+${place - first - 1} ` : '';
      const text = more + lanes.texts[lanes.text[top]];
      if (next - x > 70) this.write(text, x + 6, y + height - 10, next - x - 12, colors.text);
    }
  }

  /** What nodes send to each other, from lane to lane. A cross is where it was lost. */
  messages() {
    const { colors, context, layout } = this;
    const lines = messageLines(this.scene, layout, this.x);
    if (!lines) {
      this.write('too many messages to draw; zoom in', layout.gutter + 8, layout.lanes[0].y + STATE + 8, 400, colors.ink);
      return;
    }
    context.save();
    context.beginPath();
    context.rect(layout.gutter, OVERVIEW + AXIS, layout.width - layout.gutter, layout.height);
    context.clip();
    for (const { message, from, to } of lines) {
      const lost = message.arrival === null;
      context.strokeStyle = lost ? colors.violation : colors.nodes[message.from % colors.nodes.length];
      context.lineWidth = lines.length > 300 ? 0.6 : 1.2;
      context.beginPath();
      context.moveTo(...from);
      context.lineTo(...to);
      const [x, y] = to;
      if (lost) {
        context.moveTo(x - 3, y - 3);
        context.lineTo(x + 3, y + 3);
        context.moveTo(x + 3, y - 3);
        context.lineTo(x - 3, y + 3);
      } else {
        const back = Math.atan2(from[1] - y, from[0] - x);
        for (const side of [-0.4, 0.4]) {
          context.moveTo(x, y);
          context.lineTo(x + 6 * Math.cos(back + side), y + 6 * Math.sin(back + side));
        }
      }
      context.stroke();
    }
    context.restore();
  }

  /** A published number, a line for each node. */
  curve({ curve, y }) {
    const { colors, context, layout, scene } = this;
    const range = curve.high - curve.low || 1;
    const height = (value) => y + 4 + (CURVE - 8) * (1 - (value - curve.low) / range);
    this.rect(layout.gutter, y, layout.width - layout.gutter, CURVE, colors.lane);
    this.write(curve.key, 4, y + 9, layout.gutter - 8, colors.ink);
    this.write(`${count(curve.low)}…${count(curve.high)}`, 4, y + 25, layout.gutter - 8, colors.soft);
    context.save();
    context.beginPath();
    context.rect(layout.gutter, y, layout.width - layout.gutter, CURVE);
    context.clip();
    context.lineWidth = 1.5;
    for (const line of curve.lines.filter((one) => scene.nodes.includes(one.node))) {
      context.strokeStyle = colors.nodes[line.node % colors.nodes.length];
      context.beginPath();
      line.at.forEach((ns, index) => {
        if (index === 0) context.moveTo(this.x(ns), height(line.value[0]));
        else context.lineTo(this.x(ns), height(line.value[index - 1]));
        context.lineTo(this.x(ns), height(line.value[index]));
      });
      context.lineTo(this.x(scene.lanes.end), height(line.value[line.value.length - 1]));
      context.stroke();
    }
    context.restore();
  }

  /** The lines of failures and phases. Where labels would overlap, a failure's wins. */
  milestones() {
    const { colors, layout, scene } = this;
    const { failures, phases } = scene.lanes;
    const words = { ready: 'all nodes ready', quiet: 'quiet period starts' };
    // A single failure is named above the timeline.
    const named = (names) => (failures.length === 1 ? 'failure' : `${names[0]}${names.length > 1 ? ` +${names.length - 1}` : ''}`);
    const taken = [];
    for (const [at, text, color] of [
      ...failures.map(({ at, names }) => [at, `✗ ${named(names)}`, colors.violation]),
      ...phases.filter(([, name]) => name !== 'end').map(([at, name]) => [at, words[name] || name, colors.phase]),
    ]) {
      const x = this.x(at);
      if (x < layout.gutter || x > layout.width) continue;
      this.upright(at, color);
      this.tag(text, x, OVERVIEW + AXIS - 7, color, taken);
    }
  }

  /** A label at a line, on a side where it fits and covers none of the ranges in `taken`, to which it is added. */
  tag(text, x, y, color, taken = []) {
    const short = text.length > 44 ? `${text.slice(0, 43)}…` : text;
    const width = this.context.measureText(short).width + 10;
    const fits = (start) => start + width <= this.layout.width && taken.every(([from, to]) => start >= to || start + width <= from);
    const left = [x, Math.max(x - width, 0)].find(fits);
    if (left === undefined) return;
    taken.push([left, left + width]);
    this.rect(left, y - 8, width, 15, color);
    this.context.fillStyle = this.colors.page;
    this.context.fillText(short, left + 5, y);
  }

  /** What is under the pointer, and what the curves were at its moment. */
  hover() {
    const { colors, layout, scene } = this;
    const { ns, text } = scene.hover;
    this.upright(ns, colors.soft);
    for (const { curve, y } of layout.curves) {
      const values = curve.lines.map((line) => {
        const index = line.at.findLastIndex((at) => at <= ns);
        return index < 0 ? null : `${scene.lanes.nodes[line.node].name} ${count(line.value[index])}`;
      });
      const told = values.filter(Boolean).join('  ');
      if (told) this.tag(told, this.x(ns), y + 10, colors.soft);
    }
    this.tag(text, this.x(ns), scene.hover.y - 14, colors.ink);
  }
}
