// Reads the change log of a key from /log/.
import { requestWithToken, pathOf, endMarkerHeader } from './api.js';

const maxChanges = 10_000; // about 3 MB

// readLog returns the changes of a key, oldest first: those since a version, or all if it's empty.
// If they are too many, it returns those of the last hour, and all is false.
export async function readLog(key, since) {
  const log = await readSome(key, since);
  if (log.all) {
    return log;
  }
  const recent = await readSome(key, log.now / 1000 - 3600);
  if (!recent.all) {
    throw new Error(`there are more than ${maxChanges} changes per hour. "ringkv log" shows them`);
  }
  return { ...recent, all: false };
}

async function readSome(key, since) {
  const answer = await requestWithToken(`${pathOf('log/', key)}${since && `?since=${since}`}`);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  const changes = [];
  let rest = '';
  let needsMarker = answer.headers.has(endMarkerHeader);
  for (;;) {
    const { done, value } = await reader.read();
    if (done && needsMarker) {
      throw new Error('the response breaks off. Try again');
    }
    if (done || changes.length > maxChanges) {
      await reader.cancel();
      const start = answer.headers.get('Ringkv-Since');
      return { changes: changes.map((change) => ({ ...change, at: atOf(change, start),
        hasValue: 'size' in change })),
        all: done, since: start, now: Date.parse(answer.headers.get('Date')) };
    }
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    needsMarker &&= lines.at(-1) !== '{"end":true}';
    // For a key such as app/, the gateway returns the changes of the whole prefix.
    changes.push(...lines.map((line) => JSON.parse(line)).filter((change) => change.key === key));
  }
}

// atOf returns the time at which a point-in-time read sees a change. The first change may be older
// than the retained history, whose start is used then. Both times are in UTC, and end in Z.
const atOf = ({ time, version }, start) => (
  time.slice(0, -1) > start.slice(0, -1) ? version : start);
