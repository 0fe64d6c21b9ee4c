// Groups changes into bursts: what one author has written for one reason without a pause, whichever tool made it.
// The changes of a transaction share a version, and always stay together. A key that is rewritten without a pause
// doesn't prolong a burst, since it would join all of its author's changes.

export const maxGap = 1000; // ms

// writerOf returns the second half of a version, which stands for one client and token at one gateway.
export const writerOf = ({ version }) => version.split('-')[1];

export const authorOf = (change) => (change.by ? JSON.stringify([change.by.client, change.by.accessor, change.reason])
  : writerOf(change));
const isPlainWrite = ({ change }) => change === 'put' || change === 'delete';
export const byVersion = (a, b) => (a.version > b.version) - (a.version < b.version);

// burstsOf returns lists of changes. The newest list comes first, and each list begins with its oldest change. The
// changes in the set heartbeats join no burst.
export function burstsOf(changes, heartbeats = new Set()) {
  const bursts = [];
  const open = new Map(); // the last burst of each author
  const prolongedAt = new Map(); // the time of each burst's last change that was no heartbeat
  const latest = new Map(); // each key's last change, with its time in milliseconds and its burst

  // A burst is undone by going back to its start. That must lose neither somebody else's write, nor a value that the
  // burst has written and then deleted. Nor may a deletion vanish in a burst that also has its undo.
  function fits(burst, { key, hasValue }) {
    const previous = latest.get(key);
    const isUntouched = !previous || previous.version < burst[0].version;
    return isUntouched || (previous.burst === burst && previous.hasValue && hasValue);
  }

  for (const step of stepsOf(changes)) {
    const mayJoin = step.some((change) => isPlainWrite(change) && !heartbeats.has(change));
    const author = mayJoin ? authorOf(step[0]) : step[0].version;
    let burst = open.get(author);
    const followsAtOnce = burst && Date.parse(step[0].time) - prolongedAt.get(burst) < maxGap;
    if (!followsAtOnce || !step.every((change) => fits(burst, change))) {
      burst = [];
      bursts.push(burst);
      open.set(author, burst);
    }
    for (const change of step) {
      burst.push(change);
      const time = Date.parse(change.time);
      const previous = latest.get(change.key);
      const isHeartbeat = previous?.burst === burst && time - previous.time < maxGap;
      if (!isHeartbeat) {
        prolongedAt.set(burst, time);
      }
      latest.set(change.key, { version: change.version, hasValue: change.hasValue, time, burst });
    }
  }
  const hasOneKey = (burst) => burst.every(({ key }) => key === burst[0].key);
  return bursts.flatMap((burst) => (hasOneKey(burst) ? burst.map((change) => [change]) : [burst]))
    .sort((a, b) => byVersion(b.at(-1), a.at(-1)));
}

// stepsOf returns the changes of each version, oldest first.
function stepsOf(changes) {
  const steps = [];
  for (const change of changes.toSorted(byVersion)) {
    if (steps.at(-1)?.[0].version !== change.version) {
      steps.push([]);
    }
    steps.at(-1).push(change);
  }
  return steps;
}

// netChanges returns one change for each key of a burst, from its state before the burst to its state after it.
export function netChanges(burst) {
  const net = new Map();
  for (const change of burst) {
    net.set(change.key, { ...change, before: (net.get(change.key) ?? change).before });
  }
  return [...net.values()].sort((a, b) => (a.key > b.key) - (a.key < b.key));
}
