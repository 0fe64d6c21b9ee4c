// Reads and writes values through /kv/, and folders through /apply/ and /undo/. Every write is conditional.
import { requestWithToken, pathOf } from './api.js';

// read reads a value, but stops soon after maxBytes. With at set to at/TIME/, it is a
// point-in-time read.
export async function read(key, maxBytes, headers = {}, at = '') {
  const answer = await requestWithToken(`${pathOf(`${at}kv/`, key)}?raw`, { headers });
  const reader = answer.body.getReader();
  const mayStop = answer.headers.has('Content-Length'); // a proxy that compresses hides the size
  const parts = [];
  let length = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done || (mayStop && length >= maxBytes)) {
      await reader.cancel();
      return {
        key, at, bytes: new Uint8Array(await new Blob(parts).arrayBuffer()), whole: done,
        size: done ? length : Number(answer.headers.get('Content-Length')),
        type: answer.headers.get('Content-Type'), version: versionIn(answer),
        flags: answer.headers.get('Ringkv-Flags'), expires: expiryOf(answer),
      };
    }
    parts.push(value);
    length += value.length;
  }
}

// versionIn returns the version in an ETag. Proxies that compress responses add to the ETag.
const versionIn = (answer) => `"${answer.headers.get('ETag').match(/[0-9a-f]+-[0-9a-f]+/)[0]}"`;

// expiryOf returns when a value expires by the browser's clock, null for never. A point-in-time read
// returns the TTL that remained at that time.
function expiryOf(answer) {
  const then = Date.parse(answer.headers.get('Ringkv-At'));
  const left = parseInt(answer.headers.get('Ringkv-Ttl'), 10); // seconds
  return Number.isNaN(left) ? null : (then || Date.now()) + 1000 * left;
}

// readAll returns a value with all its bytes.
export const readAll = (value) => (value.whole ? value
  : read(value.key, Infinity, { 'If-Match': value.version }, value.at));

export const previewBytes = 64 << 10; // bytes

// absent stands for a key that doesn't exist.
export const absent = (key) => ({ key, bytes: new Uint8Array(), whole: true, version: null });

// readCurrent reads a key's current value, which may be absent.
export async function readCurrent(key, maxBytes = previewBytes, headers = {}) {
  try {
    return await read(key, maxBytes, headers);
  } catch (problem) {
    if (problem.notFound) {
      return absent(key);
    }
    throw problem;
  }
}

// preconditions returns the headers that make a write conditional on the version that was shown.
// Without a version, the key must not exist.
const preconditions = (version) => ({
  ...(version ? { 'If-Match': version } : { 'If-None-Match': '*' }), ...fromPage,
});

const fromPage = { 'Ringkv-Page': 'true' }; // CSRF protection: a cross-origin page can't set this header

// changeFolder changes several keys atomically, through apply/ or undo/. Each of keys names the version that
// it must have, or none if it must not exist.
export async function changeFolder(route, folder, keys, query = '') {
  const answer = await requestWithToken(pathOf(route, folder) + query,
    { method: 'POST', body: JSON.stringify({ keys }), headers: fromPage });
  return answer.json();
}

// undo restores a key to its state at a time.
export const undo = ({ key, version }, to) => requestWithToken(
  `${pathOf('undo/', key)}?${new URLSearchParams({ to })}`,
  { method: 'POST', headers: preconditions(version) });

// write stores a text as the value of a key.
export async function write({ key, version, type, expires }, text) {
  const headers = preconditions(version);
  if (type && type !== octetStream) {
    headers['Content-Type'] = type;
  }
  // The body is a Blob because the browser would add a Content-Type for a string.
  const left = Math.max(Math.round((expires - Date.now()) / 1000), 10); // the minimum TTL
  const query = expires ? `?ttl=${left}s` : '';
  await requestWithToken(pathOf('kv/', key) + query,
    { method: 'PUT', body: new Blob([text]), headers });
}

// remove deletes a key if it still has the version that was shown.
export const remove = ({ key, version }) => requestWithToken(pathOf('kv/', key),
  { method: 'DELETE', headers: preconditions(version) });

export const octetStream = 'application/octet-stream'; // for values stored without a Content-Type

// textOf decodes a value as UTF-8, and returns null for binary data.
export function textOf({ bytes, whole }) {
  try {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    return decoder.decode(bytes, { stream: !whole }); // the last character may be cut
  } catch {
    return null;
  }
}
