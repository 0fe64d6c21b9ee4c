// Says who holds the lock of a key, and what a write does to that lock.
import { pathOf, requestWithToken } from './api.js';
import { make, visible } from './dom.js';

const maxCached = 200;
const sessions = new Map(); // promises of Consul's description, by ID. A session's name and node never change.

function lookUp(id) {
  if (!sessions.has(id)) {
    if (sessions.size === maxCached) {
      sessions.clear();
    }
    sessions.set(id, readSession(id));
  }
  return sessions.get(id);
}

// readSession returns nothing if the session has ended, the token lacks session:read, or Consul is down.
async function readSession(id) {
  const options = { optional: true, signal: AbortSignal.timeout(5000) };
  const list = await requestWithToken(pathOf('v1/session/info/', id), options)
    .then((answer) => answer.json()).catch(() => null);
  if (!list?.[0]) {
    sessions.delete(id);
  }
  return list?.[0];
}

// holder names a session by its ID, and adds its name and its machine once Consul has told them.
export function holder(id) {
  const element = make('span', {}, 'session ', make('code', {}, ...visible(id)));
  const name = (text) => make('strong', {}, make('bdi', {}, ...visible(text)));
  lookUp(id).then((session) => session &&
    element.prepend(...(session.Name ? [name(session.Name)] : ['a client']), ' on ', name(session.Node), ', '));
  return element;
}

const isSemaphore = (key) => /(^|\/)\.lock$/.test(key);

// spared returns why a change of many keys leaves a key alone, or nothing if it doesn't, by the rules of
// changeset.Spared. next is the log entry that would be restored.
export const spared = ({ key, session }, next) => (session ? 'a session holds its lock'
  : isSemaphore(key) ? 'it coordinates a lock or semaphore'
    : next?.ends_with_session ? 'it had to end with its session' : '');

const effects = {
  read: '',
  write: ' The session keeps the lock, and may rely on the value or overwrite it.',
  delete: ' Deleting the key ends the lock, so another session can acquire it while this holder still works. ' +
    'No restore brings the lock back.',
};

// lockWarning returns the nodes that warn before an action on a value: read, write or delete. Most values need none.
export function lockWarning({ key, version, session }, action) {
  if (session) {
    return [make('p', { class: 'locked' }, 'This key is locked by ', holder(session), '.', effects[action])];
  }
  return version && isSemaphore(key) && action !== 'read' ? [make('p', { class: 'locked' },
    'This key coordinates a lock or semaphore. Changing it can admit too many holders.')] : [];
}
