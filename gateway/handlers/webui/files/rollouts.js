// Shows the running rollouts below the status, each with its waves, its keys and the machines that have the change.
import { abortButton } from './abort.js';
import { requestWithToken } from './api.js';
import { button, changed, count, find, integer, make, names, setRows, visible, visibleName } from './dom.js';
import { isPaused } from './pause.js';
import { token } from './token.js';

const maxWaves = 24; // more are drawn as one bar
const namesInLine = 5; // of keys or machines; the others are listed on request

let rollouts = []; // the last response
let cards = new Map(); // by the ID of their rollout

// rolloutsOf returns the running rollouts whose folders have one of some keys.
export const rolloutsOf = (keys) => rollouts.filter(({ folder }) => keys.some((key) => key.startsWith(folder)));

const readRollouts = (query, timeout) => requestWithToken(`rollouts${query}`,
  { optional: true, signal: AbortSignal.timeout(timeout) }).then((answer) => answer.json());

// refreshRollouts also reads the rollouts while updates are paused, since confirmations warn of them.
export async function refreshRollouts() {
  rollouts = await readRollouts('', 5000).catch(() => []); // the status says so if the gateway fails
  if (isPaused()) {
    return;
  }
  cards = new Map(rollouts.map((rollout) => [rollout.id, cards.get(rollout.id) ?? newCard(rollout)]));
  rollouts.forEach((rollout) => cards.get(rollout.id).show(rollout));
  setRows(find('#rollouts'), [...cards.values()].map(({ element }) => element));
  refreshMachines();
}

let isReadingMachines = false;

// refreshMachines reads the names of the machines once for each wave and token, since the gateway has to ask Consul.
async function refreshMachines() {
  if (isReadingMachines) {
    return;
  }
  const outdated = rollouts.filter(({ id, reached }) => changed(cards.get(id), [token(), reached]));
  if (outdated.length === 0) {
    return;
  }
  isReadingMachines = true;
  try {
    (await readRollouts('?machines', 10_000)).forEach((rollout) => cards.get(rollout.id)?.showMachines(rollout));
  } catch (problem) {
    for (const card of cards.values()) {
      changed(card, null); // the next poll tries again
      card.showMachinesFailure(problem);
    }
  }
  isReadingMachines = false;
}

// newCard returns the view of one rollout. It is updated in place, so that the focus and a confirmation stay.
function newCard(first) {
  const progress = make('div');
  const keys = nameList('Keys', first.folder);
  const machines = nameList('Machines with the change', '');
  const actions = make('p', { class: 'actions' });
  const abort = abortButton(first, actions, () => element.replaceChildren());
  actions.append(abort);
  const element = make('div', { role: 'group', 'aria-label': `Rollout of ${first.folder || 'all keys'}` }, progress,
    make('div', { 'aria-live': 'off' }, keys.element, machines.element, actions));
  return {
    element,
    show(rollout) {
      if (changed(progress, [rollout.reached, rollout.held, rollout.passed])) {
        progress.replaceChildren(...progressView(rollout));
      }
      keys.show(rollout.keys ?? [], rollout.keys ? '' : 'none that your token may read');
      abort.hidden = rollout.passed;
    },
    showMachines({ reached, reached_machines: known }) {
      const unnamed = `${known.length > 0 ? 'and ' : ''}${integer.format(reached - known.length)} that Consul doesn't ` +
        'list for your token. Names need service:read and node:read';
      machines.show(known, reached === 0 ? 'none yet' : known.length < reached ? unnamed : '');
    },
    showMachinesFailure: (problem) => machines.show([], `can't load them: ${problem.message}`),
  };
}

function progressView({ folder, service, began, machines, reached, held, passed, waves }) {
  let end = 0;
  const steps = waves.slice(0, maxWaves).map((size) => {
    end += size;
    const state = end <= held ? 'passed' : end - size < reached ? 'running' : 'waiting';
    return make('li', { class: state }, `${count(size, 'machine')}: ${state}`);
  });
  return [
    make('p', {}, 'A change of ', make('strong', {}, ...visibleName(folder || 'all keys')), ' is rolling out to ',
      make('bdi', {}, ...visible(service)),
      ` since ${new Date(began).toLocaleTimeString()}: ${reached} of ${count(machines, 'machine')} have it.`,
      passed ? ' All waves have passed, so it is too late to abort.' : ''),
    waves.length > maxWaves ? make('progress', { max: machines, value: reached, 'aria-label': 'Machines with the change' })
      : make('ol', { 'aria-label': 'Waves' }, ...steps)];
}

// nameList returns a line with the first few of some names, without their folder. A button lists all of them below it.
function nameList(label, folder) {
  let all = [];
  const [firstNames, remark, list] = [make('span'), make('span'), make('div')];
  const toggle = button('', () => {
    toggle.ariaExpanded = toggle.ariaExpanded !== 'true';
    showList();
  }, 'link');
  Object.assign(toggle, { ariaExpanded: false, hidden: true });
  function showList() {
    const isExpanded = toggle.ariaExpanded === 'true' && !toggle.hidden;
    list.replaceChildren(...(isExpanded ? [names(folder, all.map((key) => ({ key })), undefined, label)] : []));
  }
  const element = make('div', {}, make('p', { class: 'where' }, `${label}: `, firstNames, ' ', toggle, ' ', remark), list);
  return {
    element,
    show(next, text) {
      if (!changed(element, [next, text])) {
        return;
      }
      all = next;
      firstNames.replaceChildren(...all.slice(0, namesInLine).flatMap((name, i) => [i > 0 ? ', ' : '',
        make('strong', {}, make('bdi', {}, ...visibleName(name.slice(folder.length) || name)))]));
      toggle.hidden = all.length <= namesInLine;
      toggle.textContent = `and ${integer.format(all.length - namesInLine)} more`;
      remark.textContent = text;
      showList();
    },
  };
}
