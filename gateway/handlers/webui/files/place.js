// Keeps the reader's place in a long value: from a search to the value, into the editor, and back.
//
// A place is { line, column, length }, counted from 0. Only the match of a search has a column and a length.
import { make, visible } from './dom.js';

// placeAt returns the place of an offset in a text.
export function placeAt(text, offset, length = 0) {
  const lines = text.slice(0, offset).split('\n');
  return { line: lines.length - 1, column: lines.at(-1).length, length };
}

// offsetOf is the inverse of placeAt. A line beyond the text counts as the last one.
export function offsetOf(text, { line, column = 0 }) {
  return text.split('\n', line + 1).slice(0, -1).reduce((sum, above) => sum + above.length + 1, column);
}

// rangesIn returns a range for each text node that has some of an element's characters between two offsets.
function rangesIn(element, from, to) {
  const ranges = [];
  const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  for (let start = 0; start < to && walker.nextNode(); start += walker.currentNode.length) {
    const node = walker.currentNode;
    if (node.length > 0 && start + node.length > from) {
      const range = new Range();
      range.setStart(node, Math.max(from - start, 0));
      range.setEnd(node, Math.min(to - start, node.length));
      ranges.push(range);
    }
  }
  return ranges;
}

const shownLength = (text) => visible(text).reduce((sum, part) => sum + (part.textContent ?? part).length, 0);

// belowMiddle returns by how many pixels a range or an element is below the middle of a box.
const belowMiddle = (box, part) => part.getBoundingClientRect().top - box.getBoundingClientRect().top -
  box.clientHeight / 2;

// showInBox scrolls a <pre> that shows text to a place, and marks it if it has a length.
export function showInBox(box, text, { line, column = 0, length = 0 }) {
  const rest = text.slice(offsetOf(text, { line }));
  const start = Math.min(offsetOf(box.textContent, { line }), box.textContent.length - 1);
  const [from, to] = [column, column + length].map((end) => start + shownLength(rest.slice(0, end)));
  const ranges = rangesIn(box, from, Math.max(to, from + 1));
  if (ranges.length > 0) {
    box.scrollTop += belowMiddle(box, ranges[0]);
  }
  if (length > 0) {
    ranges.forEach((range) => range.surroundContents(make('mark')));
  }
}

// placeInBox returns what the reader of a <pre> looks at: match while its mark is in view, or else the middle line.
export function placeInBox(box, match) {
  const mark = box.querySelector('mark');
  if (match && mark && Math.abs(belowMiddle(box, mark)) < box.clientHeight / 2) {
    return match;
  }
  let low = 0;
  let high = box.scrollTop === 0 ? 0 : box.textContent.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (belowMiddle(box, rangesIn(box, middle, middle + 1)[0]) < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return { line: placeAt(box.textContent, low).line };
}

export const lineHeight = (area) => parseFloat(getComputedStyle(area).lineHeight);

// showInEditor selects a place in a textarea, and scrolls to it.
export function showInEditor(area, place) {
  const offset = offsetOf(area.value, place);
  area.setSelectionRange(offset, offset);
  area.focus(); // scrolls sideways to the caret
  area.setSelectionRange(offset, offset + (place.length ?? 0));
  area.scrollTop = place.line * lineHeight(area) - area.clientHeight / 2;
}

// placeInEditor returns the line of the caret if that is in view, or else the middle line.
export function placeInEditor(area) {
  const { line } = placeAt(area.value, area.selectionStart);
  const half = area.clientHeight / lineHeight(area) / 2;
  const middle = area.scrollTop / lineHeight(area) + half;
  return { line: Math.abs(line - middle) <= half + 1 ? line : Math.floor(middle) };
}
