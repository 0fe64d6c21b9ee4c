// Reads the change log of a key or a folder from /log/. The gateway sends it by key, and oldest first.
//
// A change is an entry of the log with three more members. hasValue says whether it left a value, and at is the time at
// which a point-in-time read sees it. before is the state that it replaced, with the same two members, its size,
// its expiry and its lock. It is null for the value that a key had when the log begins. Expiries are in Unix
// milliseconds, as in kv.js.
import { requestWithToken, pathOf, endMarkerHeader } from './api.js';
import { gatewayTime } from './time.js';

export const maxChanges = 10_000; // about 3 MB

// partialRemark is for a log whose member partial is set.
export const partialRemark = 'A node that is slow, down or catching up may have earlier changes. Reload this page once ' +
  'it has recovered.';

// readKeyLog returns the changes of a key, oldest first: those since a version, or all if it's empty.
// If they are too many, it returns those of the last hour, and all is false.
export async function readKeyLog(key, since) {
  const log = await readLog(key, since ? { since } : {});
  const recent = log.all ? log : await readLog(key, { since: gatewayTime() / 1000 - 3600 });
  if (!recent.all) {
    throw new Error(`there are more than ${maxChanges} changes per hour. \`ringkv log\` shows them`);
  }
  return { ...recent, all: log.all };
}

// readLog stops soon after limit changes, and all is false then. Without the parameter changed, name is one key.
export async function readLog(name, parameters, options = {}, limit = maxChanges) {
  const answer = await requestWithToken(`${pathOf('log/', name)}?${new URLSearchParams(parameters)}`, options);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  const since = answer.headers.get('Ringkv-Since');
  const changes = [];
  let rest = '';
  let needsMarker = answer.headers.has(endMarkerHeader);
  let all = false;
  while (!all && changes.length <= limit) {
    const { done, value = '' } = await reader.read();
    if (done && needsMarker) {
      throw new Error('the response breaks off. Try again');
    }
    all = done;
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const entry of lines.filter(Boolean).map((line) => JSON.parse(line))) { // empty lines keep a response alive
      if (entry.end) {
        needsMarker = false;
      } else if ('changed' in parameters || entry.key === name) {
        changes.push(changeOf(entry, changes.at(-1), since));
      } else {
        all = true; // the log of a key such as app/ goes on with the keys in that folder
      }
    }
  }
  await reader.cancel();
  return { changes, all, since, inConsul: answer.headers.has('Ringkv-In-Consul'),
    partial: answer.headers.has('Ringkv-Partial') };
}

function changeOf(entry, last, start) {
  const change = { ...entry, hasValue: 'size' in entry, expires: entry.expires && 1000 * entry.expires };
  if (entry.time.slice(0, -1) <= start.slice(0, -1)) { // both times are in UTC, and end in Z
    return { ...change, at: start, before: null };
  }
  const { hasValue = false, at, size, expires, session, ends_with_session } = last?.key === entry.key ? last : {};
  // A value is no longer readable just before its expiry is logged.
  const before = { hasValue, size, expires, session, ends_with_session,
    at: entry.change === 'expire' ? at : justBefore(entry.version) };
  return { ...change, at: entry.version, before };
}

// justBefore returns the last point in time before a version. No key of a transaction has an older value with the
// same clock reading, which is the first half of a version.
export function justBefore(version) {
  const clock = BigInt(`0x${version.split('-')[0]}`) - 1n;
  return `${clock.toString(16).padStart(16, '0')}-${'f'.repeat(16)}`;
}
