// Lists the keys of a folder, a page at a time. A page has next, the cursor of the following page or null, and
// filtered, which is set if it lacks keys that the token may not read.
import { request, requestWithToken, pathOf } from './api.js';
import { token } from './token.js';

// listNames returns a page of names. Unlike /list/, /v1/kv/?keys is answered from the nodes' memory.
export async function listNames(folder, parameters, signal) {
  if (folder.startsWith('/') || folder.includes('//')) { // /v1/kv/ would redirect to another folder
    throw new Error('keys with a leading or a double slash can\'t be listed. Look them up by name');
  }
  const query = new URLSearchParams({ keys: '', ...parameters });
  const page = (names, { headers }) => ({ names, next: headers.get('X-Consul-NextToken'),
    filtered: headers.has('X-Consul-Results-Filtered-By-Acls') });
  try {
    const answer = await requestWithToken(`${pathOf('v1/kv/', folder)}?${query}`, { signal });
    return page(await answer.json(), answer);
  } catch (problem) {
    if (problem.notFound) { // there are none, or the token may see none
      return page([], problem);
    }
    throw problem;
  }
}

// listKeys returns a page of the keys in all subfolders, with their versions, and their expiries in Unix
// milliseconds. inConsul is set if it leaves out keys that Consul stores.
export async function listKeys(folder, parameters, signal) {
  const query = new URLSearchParams({ recursive: '', ...parameters });
  const answer = await requestWithToken(`${pathOf('list/', folder)}?${query}`, { signal });
  const { keys, next = null, filtered = false } = await answer.json();
  return { keys: keys.map((entry) => ({ ...entry, expires: entry.expires && 1000 * entry.expires })),
    next, filtered, inConsul: answer.headers.has('Ringkv-In-Consul') };
}

// needsToken reports whether there may be keys that are hidden without a token. The gateway
// silently filters them out of a list, but responds with 403 to a log that would lack them.
export async function needsToken(folder) {
  if (token()) {
    return false;
  }
  try {
    await request(`${pathOf('log/', folder)}?since=${Date.now() / 1000}`);
    return false;
  } catch (problem) {
    return problem.status === 403;
  }
}
