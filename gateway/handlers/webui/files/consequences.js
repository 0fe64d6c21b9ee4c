// Says what a write does besides changing a value, for the confirmations: to a TTL, to a running rollout, and whether it
// can be undone. lock.js says what it does to a lock.
import { requestWithToken } from './api.js';
import { count, explain, make, prose, visibleName } from './dom.js';
import { fromPage, minTTL } from './kv.js';
import { rolloutsOf } from './rollouts.js';
import { gatewayTime, local } from './time.js';

const warning = (...content) => make('p', { class: 'consequence' }, ...content);

// hasExpired reports whether the TTL of a value has run out. No undo restores such a value.
export const hasExpired = ({ expires }) => Boolean(expires) && expires <= gatewayTime();

// ttlOnSave returns the paragraphs that say what becomes of a key's TTL when an edit is saved.
export function ttlOnSave({ expires }) {
  if (!expires) {
    return [];
  }
  return [warning(expires - gatewayTime() < 1000 * minTTL
    ? `The key's TTL ends at ${local(expires)}. The saved value will expire after ${minTTL} seconds.`
    : `The key keeps its TTL, and expires at ${local(expires)}.`)];
}

// ttlChange returns the words for what a restore does to a key's TTL, or '' if neither state has one.
export function ttlChange(now, restored) {
  if (restored.expires) {
    return `will expire at ${local(restored.expires)}`;
  }
  return now.expires ? 'loses its TTL, and will no longer expire' : '';
}

// ttlOnRestore returns the paragraphs that say what a restore does to a key's TTL.
export function ttlOnRestore(now, restored) {
  const change = restored.version && ttlChange(now, restored);
  return change ? [warning(`The key ${change}.`)] : [];
}

// ttlOnDelete returns the paragraphs that say for how long keys with a TTL can be restored after their deletion.
export function ttlOnDelete(values) {
  const expiring = values.filter(({ expires }) => expires);
  if (expiring.length === 0) {
    return [];
  }
  return [warning(values.length === 1
    ? `The value can't be restored after ${local(values[0].expires)}, when its TTL ends.`
    : `${count(expiring.length, 'key has', 'keys have')} a TTL, and can't be restored after that has ended.`)];
}

// rolloutWarning returns a paragraph for each running rollout that a write of some keys may abort. A rollout also depends
// on keys of its folder that it doesn't change, and the gateway doesn't list those.
export const rolloutWarning = (values) => rolloutsOf(values.map(({ key }) => key)).map(({ folder }) => warning(
  'A change of ', make('strong', {}, ...visibleName(folder || 'all keys')),
  ' is rolling out. Writing or deleting one of its keys aborts that rollout, and rolls it back.'));

const lineOverhead = 200; // bytes that a record takes in history besides its key and value, roughly: see package capacity
const slotsUsed = 128; // every ring has at least these

// historyWarning returns the paragraphs that warn if a transaction couldn't be undone, because the nodes keep no history
// or too little. Each of writes has a key, and the sizes of the value that it replaces and of the one that it writes.
// The result is an estimate: the keys are spread evenly over slots, since the page doesn't know their own.
export async function historyWarning(writes) {
  const need = {};
  writes.forEach(({ key, replaced = 0, written = 0 }, i) => {
    const [oldLine, newLine] = [replaced, written].map((bytes) => lineOverhead + 2 * key.length + bytes);
    const slot = need[i % slotsUsed] ??= { replaced: 0, written: 0, read: 0 };
    slot.replaced += 2 * oldLine + newLine; // a transaction also stores a copy of both values
    slot.written += newLine;
  });
  try {
    const answer = await requestWithToken('history-room', { method: 'POST', body: JSON.stringify(need),
      headers: fromPage, optional: true, signal: AbortSignal.timeout(10_000) });
    const { fits, shortfall } = await answer.json();
    return fits ? [] : [warning(make('strong', {}, 'This can\'t be undone'), ...prose(`, since ${shortfall}. ` +
      'To keep the current values, first save them with `ringkv export`.'))];
  } catch (problem) {
    return [warning(explain('Can\'t check whether this can be undone', problem))];
  }
}
