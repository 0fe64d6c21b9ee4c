// Charts this gateway's request rate and latency (p50 and p99) over the last ten minutes.
import { request } from './api.js';
import { find, make, integer, rate } from './dom.js';

const steps = 120;

export async function refreshTraffic() {
  const answer = await request('traffic', { signal: AbortSignal.timeout(5000) });
  const { points } = await answer.json();
  const now = points.at(-1);
  if (!now) {
    return;
  }
  const peak = Math.max(...points.map((point) => point.requests));
  const failing = points.some((point) => point.failed > 0);
  caption(find('#rate'), rate(now.requests), 'requests per second at this gateway',
    now.failed > 0 ? `Errors: ${rate(now.failed)} per second` : `Peak in 10 minutes: ${rate(peak)}`);
  draw(find('#rates'), points, { requests: 'main', ...(failing && { failed: 'bad' }) });
  caption(find('#latency'), now.median ? time(now.median) : '–', 'p50 latency',
    now.p99 ? `p99: ${time(now.p99)}` : 'p99: –');
  draw(find('#latencies'), points, { p99: 'slow', median: 'main' });
}

const time = (s) => (s >= 1 ? `${s.toFixed(1)} s` : s >= 0.01 ? `${integer.format(1000 * s)} ms`
  : `${(1000 * s).toFixed(1)} ms`);

function caption(element, number, what, more) {
  element.replaceChildren(make('strong', {}, number), ` ${what}`, make('span', {}, more));
}

// draw draws a line for each of the names, all to the same scale. The newest point is at the right.
function draw(svg, points, lines) {
  const top = Math.max(...Object.keys(lines).flatMap((name) => points.map((p) => p[name]))) || 1;
  const first = steps - points.length + 1;
  svg.replaceChildren(...Object.entries(lines).flatMap(([name, kind]) => {
    const height = (point) => (30 - 28 * point[name] / top).toFixed(2);
    const line = points.map((point, i) => `${first + i},${height(point)}`);
    return [
      make('polygon', { class: kind, points: [`${first},30`, ...line, `${steps},30`].join(' ') }),
      make('polyline', { class: kind, points: line.join(' ') }),
    ];
  }));
}
