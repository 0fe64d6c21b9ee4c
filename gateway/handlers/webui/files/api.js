// Sends requests to the gateway, with the user's ACL token where keys are involved. All URLs are
// relative to the page.
import { setClock } from './time.js';
import { showTokenForm, token } from './token.js';

const unreachable = 'it can\'t reach the gateway, or has lost the connection';
const proxyCauses = {
  404: 'it may have no healthy gateway',
  413: 'the request is too large for it. Raise its limit (nginx: client_max_body_size)',
  502: unreachable,
  503: unreachable,
  504: 'the gateway hasn\'t responded within its timeout',
};

// A Problem is an error response. Its message is the gateway's own, unless a proxy has made the response.
export class Problem extends Error {
  constructor(response, text) {
    let problem = {};
    try {
      problem = JSON.parse(text);
    } catch {
      // Consul's API answers in plain text, and a proxy may say anything.
    }
    const plain = text.length < 1000 && !text.includes('<') && text.trim();
    const status = `HTTP ${response.status} ${response.statusText}`.trim();
    const isMissing = response.status === 404 && response.headers.has('X-Consul-Index');
    const cause = !problem.outcome && !isMissing && proxyCauses[response.status];
    super(cause ? `the proxy responds with ${status}: ${cause}` : problem.detail || plain || status);
    this.fromProxy = Boolean(cause);
    this.status = response.status;
    this.notFound = response.status === 404 && !cause; // a proxy's 404 says nothing about keys
    this.headers = response.headers;
    this.outcome = cause && response.status === 413 ? 'none' : problem.outcome; // "none" if nothing was written
    this.key = problem.key; // the key at fault, if the request named several
    this.changed = problem.changed; // the keys that lack the expected version
    this.needs = problem.needs; // the permission for which a request without a token was refused
  }
}

// The header with which a request asks for the last line {"end":true}, and a response of JSON lines promises it.
export const endMarkerHeader = 'Ringkv-End-Marker';

export async function request(path, options = {}) {
  const headers = new Headers(options.headers);
  headers.set(endMarkerHeader, 'true');
  const response = await fetch(path, { cache: 'no-store', redirect: 'error', ...options, headers });
  setClock(response);
  if (!response.ok) {
    throw new Problem(response, await response.text());
  }
  return response;
}

// requestWithToken also sends the user's token. If that is refused, it asks for another, unless the request is
// optional.
export async function requestWithToken(path, { optional, ...options } = {}) {
  const headers = new Headers(options.headers);
  if (token()) {
    headers.set('X-Consul-Token', token());
  }
  try {
    return await request(path, { ...options, headers });
  } catch (problem) {
    if (problem.status === 403 && !optional) {
      if (problem.needs) { // the gateway's own advice is for programs
        problem.message = `this needs a Consul token with ${problem.needs}: enter one under "Token"`;
      }
      showTokenForm(Boolean(options.method));
    }
    throw problem;
  }
}

// pathOf returns the path of a key below a prefix. It refuses "." and ".." segments: the browser
// would resolve them, and request another key.
export function pathOf(prefix, key) {
  const parts = key.split('/');
  if (parts.includes('.') || parts.includes('..')) {
    const error = new Error('a key must not have a path segment "." or ".."');
    throw Object.assign(error, { outcome: 'none' });
  }
  return prefix + parts.map((part) => encodeURIComponent(part.toWellFormed())).join('/');
}
