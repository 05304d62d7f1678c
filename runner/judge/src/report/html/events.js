// The events as a list, of which only what can be seen is in the document.

const ROW = 24;
/** Browsers bound how high an element can be. */
const MAX_LIST = 8_000_000;

/** A list of events. `chosen` is called with the event that somebody has clicked on. */
function eventList(lanes, chosen) {
  const space = h('div', { className: 'space' });
  const element = h('div', { className: 'events', role: 'listbox', tabIndex: 0, onscroll: draw }, space);
  element.setAttribute('aria-label', 'Events');
  let picks = [];
  let selected = null;

  function draw() {
    const first = Math.max(0, Math.floor(element.scrollTop / ROW) - 5);
    const last = Math.min(picks.length, first + Math.ceil(element.clientHeight / ROW) + 10);
    const rows = [];
    for (let place = first; place < last; place++) rows.push(row(place));
    space.replaceChildren(...rows);
  }

  function row(place) {
    const index = picks[place];
    const kind = lanes.kinds[lanes.kind[index]];
    const node = lanes.node[index] < 0 ? '' : lanes.nodes[lanes.node[index]].name;
    const line = h('div', { className: `event ${kind}`, id: `event-${index}`, role: 'option', onclick: () => chosen(index) },
      clockLabel(lanes.at[index], 6),
      h('b', {}, node),
      h('i', {}, kind),
      h('span', {}, lanes.texts[lanes.text[index]]));
    line.style.top = `${place * ROW}px`;
    line.setAttribute('aria-selected', String(index === selected));
    line.setAttribute('aria-posinset', String(place + 1));
    line.setAttribute('aria-setsize', String(picks.length));
    return line;
  }

  return {
    element,
    /** Shows other events. */
    fill(others) {
      picks = others;
      space.style.height = `${Math.min(picks.length * ROW, MAX_LIST)}px`;
      draw();
    },
    /** Marks an event and brings it into view. */
    select(index) {
      selected = index;
      const place = firstFrom(lanes, picks, lanes.at[index]);
      const exact = picks.indexOf(index, place);
      const top = (exact < 0 ? place : exact) * ROW;
      if (top < element.scrollTop + ROW || top > element.scrollTop + element.clientHeight - 3 * ROW) {
        element.scrollTop = top - element.clientHeight / 2;
      }
      draw();
      element.setAttribute('aria-activedescendant', `event-${index}`);
    },
  };
}
