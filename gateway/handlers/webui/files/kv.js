// Reads and writes values through /kv/, and folders through /apply/ and /undo/. Every write is conditional.
// The last argument of each write is the reasonField of reason.js, if the user was asked for a reason.
import { requestWithToken, pathOf } from './api.js';
import { make, size } from './dom.js';
import { encodingOf, textOf } from './encoding.js';
import { gatewayTime, local } from './time.js';

// read reads a value, but stops soon after maxBytes. With at set to at/TIME/, it is a
// point-in-time read. A token that may only read gets no old value, which is no reason to ask for another token.
async function read(key, maxBytes, headers = {}, at = '') {
  const answer = await requestWithToken(`${pathOf(`${at}kv/`, key)}?raw`, { headers, optional: Boolean(at) });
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
        session: answer.headers.get('Ringkv-Session'),
      };
    }
    parts.push(value);
    length += value.length;
  }
}

// versionIn returns the version in an ETag. Proxies that compress responses add to the ETag.
const versionIn = (answer) => `"${answer.headers.get('ETag').match(/[0-9a-f]+-[0-9a-f]+/)[0]}"`;

// expiryOf returns when a value expires by the gateway's clock, null for never. A point-in-time read
// returns the TTL that remained at that time.
function expiryOf(answer) {
  const then = Date.parse(answer.headers.get('Ringkv-At'));
  const left = parseInt(answer.headers.get('Ringkv-Ttl'), 10); // seconds
  return Number.isNaN(left) ? null : (then || gatewayTime()) + 1000 * left;
}

// readAll returns a value with all its bytes.
export const readAll = (value) => (value.whole ? value
  : read(value.key, Infinity, { 'If-Match': value.version }, value.at));

export const previewBytes = 64 << 10; // bytes
export const maxComparedBytes = 16 << 20;

// absent stands for a key that doesn't exist.
export const absent = (key) => ({ key, bytes: new Uint8Array(), whole: true, version: null, session: null });

// withText returns what a value would be after a write of a text.
export function withText(value, text) {
  const bytes = new TextEncoder().encode(text);
  return { ...value, bytes, size: bytes.length, whole: true, version: 'unsaved' };
}

// readAt reads the value of a state in a key's log: see log.js.
export const readAt = (key, { hasValue, at }) => (hasValue ? read(key, maxComparedBytes, {}, `at/${at}/`)
  : absent(key));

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

export const fromPage = { 'Ringkv-Page': 'true' }; // CSRF protection: a cross-origin page can't set this header

export const maxKeys = 1024; // in one call of changeFolder: see changeset.MaxKeys

// changeFolder changes several keys atomically, through apply/ or undo/. Each of keys names the version that
// it must have, or none if it must not exist.
export async function changeFolder(route, folder, keys, query = '', reason = null) {
  const answer = await requestWithToken(pathOf(route, folder) + query,
    { method: 'POST', body: JSON.stringify({ keys }), headers: { ...fromPage, ...reason?.headers } });
  return answer.json();
}

// undo restores a key to its state at a time.
export const undo = ({ key, version }, to, reason) => requestWithToken(
  `${pathOf('undo/', key)}?${new URLSearchParams({ to })}`,
  { method: 'POST', headers: { ...preconditions(version), ...reason.headers } });

export const minTTL = 10; // seconds

// write stores a text as the value of a key, and keeps its type, expiry, flags and lock.
export async function write({ key, version, type, expires, flags }, text, reason) {
  const left = Math.max(Math.round((expires - gatewayTime()) / 1000), minTTL);
  if (flags) { // a PUT would clear them
    const members = JSON.stringify({ key, version: version?.slice(1, -1), value: text.toWellFormed(),
      ...(!version && type !== octetStream && { type }),
      ...(expires && { expires: Math.round(gatewayTime() / 1000) + left }) });
    const body = `{"keys":[{"flags":${flags},${members.slice(1)}]}`; // a number would lose some of the 64 bits
    await requestWithToken('apply/', { method: 'POST', body, headers: { ...fromPage, ...reason.headers } });
    return;
  }
  const headers = { ...preconditions(version), ...reason.headers };
  if (type && type !== octetStream) {
    headers['Content-Type'] = type;
  }
  // The body is a Blob because the browser would add a Content-Type for a string.
  const query = expires ? `?ttl=${left}s` : '';
  await requestWithToken(pathOf('kv/', key) + query,
    { method: 'PUT', body: new Blob([text]), headers });
}

// remove deletes a key if it still has the version that was shown.
export const remove = ({ key, version }, reason) => requestWithToken(pathOf('kv/', key),
  { method: 'DELETE', headers: { ...preconditions(version), ...reason.headers } });

const octetStream = 'application/octet-stream'; // for values stored without a Content-Type

// hexOf returns the first bytes of a value in hexadecimal.
export function hexOf(value) {
  const first = Array.from(value.bytes.subarray(0, 256), (b) => b.toString(16).padStart(2, '0'));
  return `${first.join(' ')}${value.size > first.length ? ' …' : ''}`;
}

export const sameBytes = (a, b) => a.whole && b.whole && a.bytes.length === b.bytes.length &&
  a.bytes.every((byte, i) => byte === b.bytes[i]);

// isLineWithNewline reports whether a text is one line and a newline, which can't be seen, but makes 42 no number.
export const isLineWithNewline = (text) => /^[^\n]*\n$/.test(text);

// describe returns a value's size, type, expiry time and flags, and its encoding unless that is UTF-8.
export function describe(value) {
  if (value.version === null) {
    return 'no value';
  }
  const encoding = encodingOf(value);
  return [size(value.size),
    ...(value.type === octetStream ? [] : [value.type]),
    ...(value.expires ? [`expires ${local(value.expires)}`] : []),
    ...(value.flags ? [`flags ${value.flags}`] : []),
    ...(value.whole && isLineWithNewline(textOf(value, encoding) ?? '') ? ['ends with a newline'] : []),
    ...(encoding === 'UTF-8' ? [] : [encoding])].join(', ');
}

export async function download(value) {
  const { bytes } = await readAll(value);
  const file = new Blob([bytes], { type: octetStream }); // otherwise browsers change the name
  const link = make('a', {
    href: URL.createObjectURL(file), download: value.key.split('/').pop() || 'value',
  });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000); // the browser may ask the user first
}
