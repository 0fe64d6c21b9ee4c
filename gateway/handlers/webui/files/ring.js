// Draws the ring: an arc for each node, proportional to its slots and grouped by zone.
// A partly filled arc is a node that is still receiving data in a rebalance.
import { changed, make } from './dom.js';

const ring = document.querySelector('#ring');
const radius = 100;
const maxLabels = 12; // with more nodes than this, the zones are labelled instead

export function drawRing({ nodes, move }) {
  const held = nodes.filter((node) => node.slots > 0)
    .sort((a, b) => compare(a.zone, b.zone) || compare(a.id, b.id));
  if (changed(ring, held.map((n) => [n.id, n.zone, n.state, n.slots]))) {
    ring.replaceChildren(...arcsOf(held), make('text', { id: 'middle' }));
  }
  for (const node of held) {
    const settled = node.slots_owned - node.slots_unsettled; // includes slots that it is handing off
    const full = move && node.version ? Math.min(settled / node.slots, 1) : 1;
    const arc = ring.querySelector(`[data-node="${CSS.escape(node.id)}"] .full`);
    arc.setAttribute('stroke-dasharray', `${100 * full} 200`);
  }
  const up = nodes.filter((node) => !['down', 'failed', 'refused'].includes(node.state)).length;
  const all = up === nodes.length;
  const [large, small] = move ? [`${Math.floor(100 * move.progress)} %`, 'rebalanced']
    : [all ? `${up}` : `${up} of ${nodes.length}`, nodes.length === 1 ? 'node up' : 'nodes up'];
  const middle = ring.querySelector('#middle');
  if (changed(middle, [large, small])) {
    middle.replaceChildren(make('tspan', { x: 0, y: 4, class: 'large' }, large),
      make('tspan', { x: 0, y: 24 }, small));
    ring.setAttribute('aria-label', `The ring of nodes: ${large} ${small}`);
  }
}

const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0);

function arcsOf(nodes) {
  const slots = nodes.reduce((sum, node) => sum + node.slots, 0);
  // There is a gap before each node, and a wider one where a zone begins.
  const free = nodes.map((node, i) => (nodes.length === 1 ? 0
    : node.zone === nodes.at(i - 1).zone ? Math.min(0.012, 0.2 / nodes.length) : 0.03));
  const full = 1 - free.reduce((sum, part) => sum + part, 0);
  const ofNodes = new Map();
  const ofZones = new Map();
  let at = 0;
  nodes.forEach((node, i) => {
    const from = at + free[i];
    at = from + full * node.slots / slots;
    ofNodes.set(node.id, [from, at]);
    ofZones.set(node.zone, [ofZones.get(node.zone)?.[0] ?? from, at]);
  });
  const names = [ofNodes, ofZones].find((names) => names.size <= maxLabels) ?? [];
  return [...nodes.map((node) => arcOf(node, ...ofNodes.get(node.id))),
    ...Array.from(names, ([text, [from, to]]) => nameOf(text, (from + to) / 2))];
}

function arcOf(node, from, to) {
  const line = { d: arcPath(from, Math.min(to - from, 0.9999)), pathLength: 100 };
  return make('g', { 'data-node': node.id, class: `arc ${node.state}` },
    make('title', {}, `${node.id} is ${node.state}${node.zone && `, zone ${node.zone}`}`),
    make('path', { ...line, class: 'all' }), make('path', { ...line, class: 'full' }));
}

function nameOf(text, at) {
  const [x, y] = point(at, radius + 24);
  const side = Math.abs(x) < 20 ? 'middle' : x < 0 ? 'end' : 'start';
  return make('text', { x, y: y + 4, 'text-anchor': side }, short(text));
}

const short = (name) => (name.length > 12 ? `${name.slice(0, 5)}…${name.slice(-5)}` : name);

function point(part, distance) {
  const angle = 2 * Math.PI * part;
  return [distance * Math.sin(angle), -distance * Math.cos(angle)];
}

function arcPath(from, long) {
  const [x1, y1] = point(from, radius);
  const [x2, y2] = point(from + long, radius);
  return `M${x1} ${y1}A${radius} ${radius} 0 ${long > 0.5 ? 1 : 0} 1 ${x2} ${y2}`;
}
