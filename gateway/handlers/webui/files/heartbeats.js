// Finds the keys that keep changing, such as the heartbeats of workers, so that they take few rows and bury no other
// change.
import { authorOf, byVersion } from './bursts.js';

const minBeats = 4; // changes of a key in a row by one author
const maxPause = 90_000; // ms between two of them
const maxGroups = 3; // in one top folder. More are merged, since each worker may have its own address and token

// heartbeatsIn returns the set of changes that repeat. A final deletion isn't among them.
export function heartbeatsIn(changes) {
  const series = [];
  const open = new Map(); // the last series of each key and author
  for (const change of changes.toSorted(byVersion)) {
    const id = `${authorOf(change)} ${change.key}`;
    if (!open.has(id) || Date.parse(change.time) - Date.parse(open.get(id).at(-1).time) > maxPause) {
      open.set(id, []);
      series.push(open.get(id));
    }
    open.get(id).push(change);
  }
  return new Set(series.map((beats) => (beats.at(-1).hasValue ? beats : beats.slice(0, -1)))
    .filter((beats) => beats.length >= minBeats).flat());
}

// clientOf names the token of a change, which many workers may share, or else its address.
export const clientOf = ({ by }) => by?.accessor ?? by?.client ?? '';

// groupHeartbeats returns one group for each author and top folder within a folder. Its changes are oldest first.
export function groupHeartbeats(folder, changes) {
  const topOf = ({ key }) => key.slice(0, key.indexOf('/', folder.length) + 1) || folder;
  return [...Map.groupBy(changes.toSorted(byVersion), topOf)].flatMap(([top, all]) => {
    const byClient = Map.groupBy(all, clientOf);
    return byClient.size > maxGroups ? [{ id: JSON.stringify([top]), top, beats: all }]
      : [...byClient].map(([client, beats]) => ({ id: JSON.stringify([top, client]), top, beats }));
  });
}
