// Shows the running rollouts below the status, each with its waves.
import { requestWithToken } from './api.js';
import { changed, command, count, find, gatewayFlag, make, visible, visibleName } from './dom.js';

const maxWaves = 24; // more are drawn as one bar

let rollouts = []; // the last response

// rolloutsOf returns the running rollouts whose folders have one of some keys.
export const rolloutsOf = (keys) => rollouts.filter(({ folder }) => keys.some((key) => key.startsWith(folder)));

export async function refreshRollouts() {
  rollouts = await requestWithToken('rollouts', { optional: true, signal: AbortSignal.timeout(5000) })
    .then((answer) => answer.json()).catch(() => []); // the status says so if the gateway fails
  if (changed(find('#rollouts'), rollouts)) {
    find('#rollouts').replaceChildren(...rollouts.map(rolloutView));
  }
}

function rolloutView({ folder, service, began, machines, reached, held, waves }) {
  let end = 0;
  const steps = waves.slice(0, maxWaves).map((size) => {
    end += size;
    const state = end <= held ? 'passed' : end - size < reached ? 'running' : 'waiting';
    return make('li', { class: state }, `${count(size, 'machine')}: ${state}`);
  });
  return make('div', {},
    make('p', {}, 'A change of ', make('strong', {}, ...visibleName(folder)), ' is rolling out to ',
      make('bdi', {}, ...visible(service)),
      ` since ${new Date(began).toLocaleTimeString()}: ${reached} of ${count(machines, 'machine')} have it.`),
    waves.length > maxWaves ? make('progress', { max: machines, value: reached })
      : make('ol', { 'aria-label': 'Waves' }, ...steps),
    make('p', { class: 'where' }, 'To take it back: ', command(['ringkv', 'rollouts', '-abort', ...gatewayFlag], folder)));
}
