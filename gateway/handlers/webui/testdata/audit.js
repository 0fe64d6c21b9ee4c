// audit returns what the page, as it is now, fails of those criteria of WCAG 2.2 AA that can be measured.
window.audit = () => {
  const failures = [];
  const fail = (criterion, element, detail = '') => failures.push(`${criterion}: ${element.cloneNode().outerHTML} ` +
    `${element.textContent.slice(0, 30)} ${detail}`);
  const root = document.querySelector('dialog[open]') ?? document.body;
  const isShown = (element) => element.checkVisibility({ visibilityProperty: true });
  const shown = (selector) => [...root.querySelectorAll(selector)].filter(isShown);
  const style = getComputedStyle;

  // Colours are [r, g, b, alpha]. The canvas converts from any notation.
  const canvas = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true });
  const colours = new Map();
  function parse(colour) {
    if (!colours.has(colour)) {
      canvas.clearRect(0, 0, 1, 1);
      canvas.fillStyle = colour;
      canvas.fillRect(0, 0, 1, 1);
      colours.set(colour, [...canvas.getImageData(0, 0, 1, 1).data].map((part) => part / 255));
    }
    return colours.get(colour);
  }
  const over = (top, below) => below.map((part, i) => (i === 3 ? 1 : top[i] * top[3] + part * (1 - top[3])));
  const backgroundOf = (element) => (element
    ? over(parse(style(element).backgroundColor), backgroundOf(element.parentElement)) : [1, 1, 1, 1]);
  const luminance = (colour) => [0.2126, 0.7152, 0.0722].reduce((sum, weight, i) => sum +
    weight * (colour[i] <= 0.04045 ? colour[i] / 12.92 : ((colour[i] + 0.055) / 1.055) ** 2.4), 0.05);
  function checkContrast(criterion, element, colour, behind, wanted) {
    const background = backgroundOf(behind);
    const [a, b] = [over(parse(colour), background), background].map(luminance);
    const ratio = Math.max(a / b, b / a);
    if (ratio < wanted) {
      fail(criterion, element, ratio.toFixed(2));
    }
  }

  const hasText = (element) => [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
  for (const element of shown(':not(textarea, svg *)').filter(hasText)) { // a textarea's text is drawn behind it
    checkContrast('1.4.3 contrast of text', element, style(element).color, element, 4.5);
  }
  for (const element of shown('input:not([type=checkbox]), .editor, [aria-pressed=true]')) {
    checkContrast('1.4.11 contrast of an edge', element, style(element).borderTopColor, element.parentElement, 3);
  }

  if (document.documentElement.scrollWidth > document.documentElement.clientWidth) {
    fail('1.4.10 reflow', root, document.documentElement.scrollWidth);
  }
  // These are excerpts, of which the page has the whole text elsewhere, and the editor, whose textarea scrolls.
  const mayBeCut = '#summary, #silent, #byline, .list small, .editor, .sheet, input, textarea';
  const stops = shown('a[href], button, input, textarea, summary, [tabindex]').filter((element) => element.tabIndex >= 0);
  for (const element of shown(`:not(${mayBeCut}, svg, svg *)`)) {
    const overflows = element.scrollWidth > element.clientWidth + 1 || element.scrollHeight > element.clientHeight + 1;
    const { overflow } = style(element);
    if (overflows && /hidden|clip/.test(overflow)) {
      fail('1.4.12 text is cut off', element);
    } else if (overflows && /auto/.test(overflow) && !stops.some((stop) => element.contains(stop))) {
      fail('2.1.1 the keyboard can\'t scroll', element);
    }
  }

  // A small target passes if it is in a sentence, or if a circle of 24 pixels around it touches no other target.
  const targets = shown('a[href], button, input, summary').map((element) => element.closest('label') ?? element);
  for (const target of targets) {
    const box = target.getBoundingClientRect();
    const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
    const touches = (other) => {
      const { left, right, top, bottom } = other.getBoundingClientRect();
      return other !== target && Math.hypot(Math.max(left - x, 0, x - right), Math.max(top - y, 0, y - bottom)) < 12;
    };
    const isInSentence = style(target).display.startsWith('inline') && hasText(target.parentElement);
    if (Math.min(box.width, box.height) < 23.9 && !isInSentence && targets.some(touches)) {
      fail('2.5.8 target size', target, `${box.width} × ${box.height}`);
    }
  }

  const focused = document.activeElement;
  for (const stop of stops) {
    stop.focus({ focusVisible: true });
    const ring = stop.closest('.editor') ?? stop;
    if (style(ring).outlineStyle === 'none') {
      fail('2.4.7 focus visible', stop);
    }
    checkContrast('1.4.11 contrast of the focus', stop, style(ring).outlineColor, ring.parentElement, 3);
    const box = stop.getClientRects()[0];
    const [left, top] = [Math.max(box.left, 0), Math.max(box.top, 0)];
    const [width, height] = [Math.min(box.right, innerWidth) - left, Math.min(box.bottom, innerHeight) - top];
    const parts = [0.02, 0.1, 0.5, 0.9, 0.98];
    if (!parts.some((x) => parts.some((y) => stop.contains(document.elementFromPoint(left + x * width, top + y * height))))) {
      fail('2.4.11 focus obscured', stop);
    }
  }
  focused.focus();

  let level = 1;
  for (const heading of shown('h1, h2, h3, h4')) {
    if (heading.role || heading.tagName[1] > level + 1) {
      fail('1.3.1 headings', heading);
    }
    level = Number(heading.tagName[1]);
  }
  for (const element of shown(':is(div, pre, span, p)[aria-label]:not([role])')) {
    fail('4.1.2 a label without a role', element);
  }
  return failures.slice(0, 10);
};

// spaceText applies the text spacing of criterion 1.4.12, or removes it.
window.spaceText = (isSpaced) => {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync(`* { line-height: 1.5 !important; letter-spacing: 0.12em !important; word-spacing: 0.16em !important; }
    p { margin-bottom: 2em !important; }`);
  document.adoptedStyleSheets = isSpaced ? [sheet] : [];
};
