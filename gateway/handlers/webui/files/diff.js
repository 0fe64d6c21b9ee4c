// Finds the lines in which two texts differ, in bounded time and memory. diffview.js shows them.
//
// A difference is a list of edits. The edit { a: [3, 5], b: [3, 4] } replaces the items 3 and 4 of the first sequence
// with the item 3 of the second, counted from 0. Beyond the limits below, one edit covers everything from the first
// differing item to the last, and the difference is called coarse.

const maxItems = 1_000_000; // in both sequences, without their common beginning and end
const maxSteps = 50_000_000;

// linesOf returns the lines of a text, each with its newline. It stores only offsets: there may be millions.
export function linesOf(text) {
  const after = (start) => text.indexOf('\n', start) + 1 || text.length;
  let length = 0;
  for (let start = 0; start < text.length; start = after(start)) {
    length++;
  }
  const starts = new Uint32Array(length + 1);
  for (let i = 0; i < length; i++) {
    starts[i + 1] = after(starts[i]);
  }
  return { length, at: (i) => text.slice(starts[i], starts[i + 1]) };
}

// trim returns the one edit that covers all differences of two sequences.
export function trim(a, b) {
  let [start, endA, endB] = [0, a.length, b.length];
  while (start < endA && start < endB && a.at(start) === b.at(start)) {
    start++;
  }
  while (start < endA && start < endB && a.at(endA - 1) === b.at(endB - 1)) {
    endA--;
    endB--;
  }
  return { a: [start, endA], b: [start, endB] };
}

export const lengthOf = ([from, to]) => to - from;

// diff returns the edits that turn one sequence of strings into another: arrays, or results of linesOf.
// maxDistance limits the removed or added items that the other sequence has too. The default takes up to 18 MB.
export function diff(a, b, maxDistance = 3000) {
  const whole = trim(a, b);
  const items = lengthOf(whole.a) + lengthOf(whole.b);
  if (lengthOf(whole.a) === 0 || lengthOf(whole.b) === 0) {
    return { edits: items === 0 ? [] : [whole], coarse: false };
  }
  const [left, right] = items <= maxItems ? sharedItems(a, b, whole) : [];
  const rounds = left && search(left.ids, right.ids, maxDistance);
  if (!rounds) {
    return { edits: [whole], coarse: true };
  }
  const edits = [];
  let [endA, endB] = [whole.a[1], whole.b[1]];
  const keep = (i, j) => {
    if (i + 1 < endA || j + 1 < endB) {
      edits.push({ a: [i + 1, endA], b: [j + 1, endB] });
    }
    [endA, endB] = [i, j];
  };
  walkBack(rounds, left.ids.length, right.ids.length, (x, y) => keep(left.indexes[x], right.indexes[y]));
  keep(whole.a[0] - 1, whole.b[0] - 1);
  return { edits: edits.reverse(), coarse: false };
}

// sharedItems returns, for each side of an edit, the items that the other side has too: their indexes, and numbers
// that are equal for equal items. All other items are changed in any case, so they need no search.
function sharedItems(a, b, edit) {
  const known = new Map();
  for (let i = edit.a[0]; i < edit.a[1]; i++) {
    known.set(a.at(i), i);
  }
  const select = (items, [from, to], isShared) => {
    const selected = { indexes: [], ids: [] };
    for (let i = from; i < to; i++) {
      const id = known.get(items.at(i));
      if (isShared(id)) {
        selected.indexes.push(i);
        selected.ids.push(id);
      }
    }
    return selected;
  };
  const right = select(b, edit.b, (id) => id !== undefined);
  const inRight = new Set(right.ids);
  return [select(a, edit.a, (id) => inRight.has(id)), right];
}

// search is Myers' greedy algorithm. rounds[d][r] is how far a path gets in a with d changes, of which r remove an
// item. It returns null at a limit.
function search(a, b, maxDistance) {
  const rounds = [];
  for (let d = 0, steps = 0; d <= maxDistance && steps <= maxSteps; d++) {
    rounds.push(new Int32Array(d + 1));
    for (let r = 0; r <= d; r++) {
      let x = startOf(rounds, d, r);
      let y = x + d - 2 * r;
      for (; x < a.length && y < b.length && a[x] === b[y]; x++, y++) {
        steps++;
      }
      rounds[d][r] = x;
      if (x === a.length && y === b.length) {
        return rounds;
      }
    }
  }
  return null;
}

// lastChangeAdds reports whether the last change of a path adds an item. startOf is its position after that change.
const lastChangeAdds = (rounds, d, r) => r === 0 || (r < d && rounds[d - 1][r - 1] < rounds[d - 1][r]);
const startOf = (rounds, d, r) => (d === 0 ? 0
  : lastChangeAdds(rounds, d, r) ? rounds[d - 1][r] : rounds[d - 1][r - 1] + 1);

// walkBack calls keep with the positions of each unchanged item on the path that search has found, the last first.
function walkBack(rounds, lengthA, lengthB, keep) {
  for (let d = rounds.length - 1, r = (d + lengthA - lengthB) / 2; d >= 0; d--) {
    for (let x = rounds[d][r] - 1; x >= startOf(rounds, d, r); x--) {
      keep(x, x + d - 2 * r);
    }
    r -= lastChangeAdds(rounds, d, r) ? 0 : 1;
  }
}
