// Shows one key: its last change, its value, its history, and its replicas.
import { request } from './api.js';
import { comparisonOf } from './compare.js';
import { createForm } from './create.js';
import { explain, make, visible, visibleName } from './dom.js';
import { historyOf } from './history.js';
import { followValue, notice, showValue } from './value.js';

const container = document.querySelector('#value');

// showKey shows a key, or none if it is empty, with what as the notice. Late responses for the
// previous key update detached elements, so they do no harm.
export function showKey(key, what) {
  container.hidden = key === '';
  if (key === '') {
    container.replaceChildren();
    return;
  }
  const title = make('h2', { tabindex: -1 }, ...visibleName(key));
  const byline = make('p', { id: 'byline', class: 'where' });
  const where = make('p', { id: 'replicas', class: 'where' });
  const value = make('div');
  const changes = historyOf(key, value, byline);
  changes.append(where);
  changes.hidden = true; // until the value above it has its height
  container.replaceChildren(title, make('div', { class: 'about' }, byline, notice), value, changes);
  title.focus({ preventScroll: true });
  showEndOf(title);
  scrollTo(0, 0);
  showReplicas(key, where);
  showValue(key, value, what).then(() => {
    changes.hidden = false;
    followValue(key, value);
  });
}

// showComparison shows how a key differs from another instead of its value. See comparisonOf for the arguments.
export function showComparison(key, other, chosen) {
  const title = make('h2', { tabindex: -1 }, ...visibleName(key));
  const wasTyping = document.activeElement.id === 'other';
  container.hidden = false;
  container.replaceChildren(title, ...comparisonOf(key, other, chosen));
  showEndOf(title);
  scrollTo(0, 0);
  if (other === '' || wasTyping) {
    container.querySelector('input').focus();
    container.querySelector('input').select();
  } else {
    title.focus({ preventScroll: true });
  }
}

// showCreateForm shows the form for a new key instead of a key. See createForm for the arguments.
export function showCreateForm(initial, back, created) {
  container.hidden = false;
  container.replaceChildren(createForm(initial, back, created));
  const name = container.querySelector('input');
  name.focus();
  name.setSelectionRange(initial.length, initial.length);
}

// showEndOf scrolls to the end of a long name, and lets the keyboard scroll back.
function showEndOf(title) {
  title.scrollTop = title.scrollHeight;
  title.tabIndex = title.scrollTop > 0 ? 0 : -1;
}

async function showReplicas(key, where) {
  try {
    const answer = await request(`ring/owners?${new URLSearchParams({ key })}`);
    const { owners } = await answer.json();
    const names = owners.map((owner) => [make('strong', {}, ...visible(owner.id)),
      ...(owner.passing ? [] : [' (down)'])]);
    const last = names.pop();
    const list = names.flatMap((name, i) => (i > 0 ? [', ', ...name] : name));
    where.replaceChildren('Replicas: ', ...list, ...(list.length > 0 ? [' and '] : []), ...last, '.');
  } catch (problem) {
    where.replaceChildren(explain('Can\'t look up the replicas', problem));
  }
}
