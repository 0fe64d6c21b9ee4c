// Shows how two values differ: in a history, in the recent changes, before a restore or a save, and between two keys.
// Rows are made only as the user unfolds them, so the size of the values doesn't matter.
import { diff, lengthOf, linesOf, trim } from './diff.js';
import { button, count, integer, make, visible } from './dom.js';
import { characterStart, encodingOf, textOf } from './encoding.js';
import { indented, isCompactJSON } from './json.js';
import { describe, hexOf, sameBytes } from './kv.js';

const contextLines = 3; // unchanged lines on each side of an edit
const linesAtOnce = 100; // of one run of removed, added or unfolded lines
const rowsAtOnce = 300; // no further edit is begun after these
const maxStretch = 300; // characters in a row, all marked or all unmarked; more are folded
const contextLength = 60; // characters on each side of such a fold
const charactersAtOnce = 5000; // of an unfolded stretch
const maxWordsLength = 10_000; // characters; a longer line has one mark, from its first difference to its last
const maxMarks = 8; // in a line; more become one

// diffView returns the difference between two values, either of which may be absent. ifEqual replaces the remark on
// equal values.
export function diffView(before, after, ifEqual) {
  const [was, is] = [describe(before), describe(after)];
  const head = make('p', { class: 'head' }, make('span', {}, ...visible(was === is ? is : `${was} → ${is}`)));
  const view = make('div', { class: 'diff' }, head);
  const remark = (text) => view.append(make('p', { class: 'remark' }, text));
  if (sameBytes(before, after)) {
    remark(ifEqual ?? (after.bytes.length === 0 ? 'The value is empty.' : 'The value is unchanged.'));
    return view;
  }
  const [a, b] = textsOf([before, after], remark).map(linesOf);
  const { edits, coarse } = diff(a, b);
  if (edits.length === 0) {
    remark(whyNoLineDiffers(before, after));
    return view;
  }
  if (coarse) {
    remark('The values differ too much to match their lines, so unchanged lines may be marked, too.');
  }
  const total = (side) => integer.format(edits.reduce((sum, edit) => sum + lengthOf(edit[side]), 0));
  head.append(make('b', { class: 'plus' }, `+${total('b')}`), make('b', { class: 'minus' }, `−${total('a')}`));
  view.style.setProperty('--digits', String(Math.max(a.length, b.length, 10)).length);
  view.append(make('div', { class: 'rows', tabindex: 0, role: 'group', 'aria-label': 'Changed lines' },
    ...editRows(a, b, edits, 0)));
  return view;
}

// whyNoLineDiffers explains an empty difference between values that aren't known to have the same bytes.
function whyNoLineDiffers(before, after) {
  const areWhole = before.whole && after.whole;
  if (areWhole && ![before, after].map(encodingOf).includes('binary')) {
    return 'The texts are equal, but their encodings differ.';
  }
  return `These parts are equal. The values ${areWhole || before.size !== after.size ? 'differ' : 'may differ'} further on.`;
}

// textsOf returns the texts by which two values are compared. It calls remark if these aren't the values themselves.
function textsOf(values, remark) {
  // Reads of large values stop at different lengths, which must not show as a difference.
  const length = Math.min(...values.map(({ bytes, whole }) => (whole ? Infinity : bytes.length)));
  const texts = values.map(({ bytes, whole }) => textOf({
    bytes: bytes.subarray(0, length), whole: whole && bytes.length <= length }));
  if (texts.includes(null)) {
    remark('Only the first bytes of a binary value are compared.');
    return texts.map((text, i) => text ?? hexOf(values[i]));
  }
  if (!values.every((value) => value.whole)) {
    remark('These values are so large that only their beginnings are compared.');
  } else if (texts.some(isCompactJSON)) {
    const [a, b] = texts.map((text) => text && indented(text));
    if (a !== null && b !== null && a !== b) {
      remark('The JSON is indented for this comparison.');
      return [a, b];
    }
  }
  return texts;
}

// editRows returns the rows of the edits from the index first on, with the unchanged lines around them.
function editRows(a, b, edits, first) {
  const rows = [];
  for (let n = first; n < edits.length; n++) {
    if (rows.length >= rowsAtOnce) {
      return [...rows, fold(count(edits.length - n, 'more change'), () => editRows(a, b, edits, n))];
    }
    const [edit, next] = [edits[n], edits[n + 1]];
    rows.push(...(n === 0 ? unchangedRows(a, [0, edit.a[0]], 0) : []),
      ...changedRows('del', a, edit.a, b, edit.b), ...changedRows('ins', b, edit.b, a, edit.a),
      ...unchangedRows(a, [edit.a[1], next?.a[0] ?? a.length], edit.b[1] - edit.a[1], true, Boolean(next)));
  }
  return rows;
}

// unchangedRows folds a range of lines, except next to edits. shift is how much higher their new numbers are.
function unchangedRows(lines, [from, to], shift, followsEdit = false, precedesEdit = true) {
  const rows = (...range) => run(range, 'unchanged line',
    (i) => row('div', i + 1, i + 1 + shift, content(lines.at(i))));
  const [start, end] = [from + (followsEdit ? contextLines : 0), to - (precedesEdit ? contextLines : 0)];
  return end - start < 2 ? rows(from, to)
    : [...rows(from, start), fold(count(end - start, 'unchanged line'), () => rows(start, end)), ...rows(end, to)];
}

// changedRows returns one side of an edit. Each line is compared with the one at its position on the other side.
function changedRows(tag, lines, range, others, otherRange) {
  const othersEndInNewline = others.length > 0 && others.at(others.length - 1).endsWith('\n');
  return run(range, tag === 'del' ? 'removed line' : 'added line', (i) => {
    const j = otherRange[0] + i - range[0];
    const [line, other] = [lines.at(i), j < otherRange[1] ? others.at(j) : undefined];
    const nodes = content(line, other);
    if (!line.endsWith('\n') && (othersEndInNewline || other === `${line}\n`)) {
      nodes.push(make('small', {}, ' no final newline'));
    }
    return tag === 'del' ? row(tag, i + 1, '', nodes) : row(tag, '', i + 1, nodes);
  });
}

// run returns the first rows of a range of lines, and a fold for the rest.
function run([from, to], noun, rowOf) {
  const end = Math.min(to, from + linesAtOnce);
  const rows = Array.from({ length: end - from }, (_, i) => rowOf(from + i));
  return end === to ? rows : [...rows, fold(count(to - end, `more ${noun}`), () => run([end, to], noun, rowOf))];
}

// fold returns a button that replaces itself with the nodes that unfold returns.
function fold(text, unfold) {
  const control = button(text, () => {
    control.closest('.rows').focus({ preventScroll: true });
    control.replaceWith(...unfold());
  }, 'fold');
  return control;
}

// The style sheet draws the numbers, so that they aren't copied with the text.
const row = (tag, oldNumber, newNumber, nodes) => make(tag, { 'data-old': oldNumber, 'data-new': newNumber },
  make('span', {}, ...nodes));

const withoutNewline = (line) => (line.endsWith('\n') ? line.slice(0, -1) : line);
const wordsOf = (text) => text.match(/[\p{L}\p{M}\p{N}]+|./gsu) ?? [];

// content returns the nodes of a line. If it resembles the other line, the words that differ are marked.
function content(line, other = line) {
  const [text, otherText] = [line, other].map(withoutNewline);
  const ranges = text === otherText ? [] : differingRanges(text, otherText);
  const kept = [...ranges, []].map(([from], i) => text.slice(ranges[i - 1]?.[1], from));
  if (text.length <= maxStretch && !/[\p{L}\p{N}]/u.test(kept.join(''))) {
    return visible(text);
  }
  return kept.flatMap((part, i) => [...stretch(part),
    ...(ranges[i] ? [make('mark', {}, ...stretch(text.slice(...ranges[i])))] : [])]);
}

// differingRanges returns the ranges of characters that a line has and the other lacks.
function differingRanges(text, other) {
  if (Math.max(text.length, other.length) > maxWordsLength) {
    const [from, to] = trim(text, other).a;
    return [[characterStart(text, from), to + (to - characterStart(text, to))]];
  }
  const words = wordsOf(text);
  const { edits } = diff(words, wordsOf(other), 100);
  return (edits.length > maxMarks ? [[edits[0].a[0], edits.at(-1).a[1]]] : edits.map((edit) => edit.a))
    .map((range) => range.map((end) => words.slice(0, end).join('').length));
}

// stretch returns the nodes of a part of a line. Of a long one, it shows the first characters and the last.
function stretch(text, first = contextLength) {
  if (text.length <= Math.max(maxStretch, first + contextLength)) {
    return visible(text);
  }
  const [from, to] = [first, text.length - contextLength].map((index) => characterStart(text, index));
  return [...visible(text.slice(0, from)),
    fold(count(to - from, 'character'), () => stretch(text.slice(from, to), charactersAtOnce)),
    ...visible(text.slice(to))];
}
