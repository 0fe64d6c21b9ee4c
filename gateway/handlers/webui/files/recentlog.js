// Finds the newest changes of a folder, at a cost that depends on neither its keys nor the length of its history.
//
// /log/?changed costs in proportion to the changes since a time, but sends them by key, so a partial answer need not
// have the newest. The search therefore begins with the last minute, and widens that window until it has enough. If a
// window has too many changes, it breaks off, and tries half way between that window and the widest complete one.
import { listNames } from './list.js';
import { maxChanges, readLog } from './log.js';
import { clockIsSet, gatewayTime } from './time.js';

const windows = [1, 10, 60, 6 * 60, 24 * 60, 7 * 24 * 60].map((minutes) => minutes * 60_000);
const maxReads = 10; // windows in one search
const maxOverflows = 3; // windows with too many changes in one search
const maxNames = 24; // subfolders and keys that are read one by one, for a token that may not read the whole folder
const timeout = 20_000; // ms for one window

// A RecentLog has what is known of a folder's changes. Its methods must not run concurrently.
export class RecentLog {
  // complete is the widest window that was read whole, and overflow the beginning of the narrowest that wasn't.
  complete = null;
  overflow = null;
  restricted = false; // the token may not read the whole folder
  #names; // the folders and keys whose logs are read
  #namesLeft = maxNames;
  #signal;

  constructor(folder, signal) {
    this.#names = [folder];
    this.#signal = signal;
  }

  // canWiden reports whether there may be earlier changes within reach.
  get canWiden() {
    return !this.overflow && !this.complete?.isOldest;
  }

  // readAt is when the newest changes were read.
  get readAt() {
    return (this.complete ?? this.overflow)?.readAt;
  }

  // widen reads at least one wider window. It calls isEnough after each complete one.
  async widen(isEnough) {
    await clockIsSet;
    for (let reads = 0, overflows = 0; reads < maxReads && overflows < maxOverflows; reads++) {
      const now = gatewayTime();
      const reached = this.complete?.from ?? now;
      const wider = windows.find((length) => length > 1.5 * (now - reached));
      // If even the last minute has too many changes, the window has to shrink fast.
      const narrower = this.overflow && reached - (reached - this.overflow.from) / (this.complete ? 2 : 8);
      const found = await this.#read(narrower ?? (wider && now - wider));
      if (!found.all) {
        this.overflow = found;
        overflows++;
        continue;
      }
      this.complete = found;
      if (isEnough() || found.isOldest) {
        this.overflow = null;
        return;
      }
    }
  }

  // refresh reads the complete window again. If that has grown too large, it reports false.
  async refresh() {
    const found = await this.#read(this.complete.isOldest ? undefined : this.complete.from);
    if (found.all) {
      this.complete = found;
    }
    return found.all;
  }

  // #read returns the changes since from, in Unix milliseconds. Without from, it returns all that are retained.
  async #read(from) {
    const signal = AbortSignal.any([this.#signal, AbortSignal.timeout(timeout)]);
    const found = { from: from ?? 0, changes: [], lines: 0, all: true, isOldest: true, inConsul: false,
      partial: false, readAt: new Date(gatewayTime()).toISOString() };
    for (let i = 0; i < this.#names.length && found.all;) {
      try {
        const log = await readSince(this.#names[i], from, signal, maxChanges - found.lines);
        found.changes = found.changes.concat(log.changes.filter((change) => change.before));
        found.lines += log.changes.length;
        found.from = Math.max(found.from, Date.parse(log.since));
        found.all = log.all;
        found.isOldest &&= log.isOldest;
        found.inConsul ||= log.inConsul;
        found.partial ||= log.partial;
        i++;
      } catch (problem) {
        if (problem.status !== 403 && !(this.restricted && problem.status === 501)) { // 501: Consul stores it
          throw signal.reason?.name === 'TimeoutError'
            ? new Error(`no response within ${timeout / 1000} seconds. Try again, or open a subfolder`) : problem;
        }
        this.restricted = true;
        this.#names.splice(i, 1, ...await this.#readableIn(this.#names[i], signal));
      }
    }
    return found;
  }

  // #readableIn returns the subfolders and keys of a folder that the token sees. The gateway sends no partial log.
  async #readableIn(name, signal) {
    if (this.#namesLeft === 0 || !(name === '' || name.endsWith('/'))) {
      return [];
    }
    const { names } = await listNames(name, { separator: '/', per_page: 200 }, signal);
    const chosen = names.filter((inner) => inner !== name).sort((a, b) => b.endsWith('/') - a.endsWith('/'))
      .slice(0, this.#namesLeft);
    this.#namesLeft -= chosen.length;
    return chosen;
  }
}

// readSince is readLog from a time, or from the start of the history if that is later. isOldest is set then.
async function readSince(name, from, signal, limit) {
  try {
    const parameters = { changed: '', ...(from && { since: new Date(from).toISOString() }) };
    const log = await readLog(name, parameters, { signal, optional: true }, limit);
    return { ...log, isOldest: !from };
  } catch (problem) {
    if (problem.status === 410 && from) {
      return readSince(name, undefined, signal, limit);
    }
    throw problem;
  }
}
