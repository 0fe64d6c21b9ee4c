// Decodes values for reading, searching and comparing, by the rule of package valuetext: a value is text if it has no
// NUL, or is valid UTF-16 with a byte order mark. Only UTF-8 may be written back, since encoding any other text would
// change its bytes.
//
// A byte that isn't valid UTF-8 becomes the lone surrogate U+DC00 plus that byte, as with Python's surrogateescape. No
// valid text has such a character, so it equals no other. dom.js shows it as an escape such as \xe9.

const escapeBase = 0xdc00;
const unitsAtOnce = 8192; // arguments of one call of String.fromCodePoint

// standInFor returns the character that stands for an invalid byte, and byteOf is its inverse.
export const standInFor = (byte) => String.fromCharCode(escapeBase + byte);
export const byteOf = (standIn) => standIn.charCodeAt(0) - escapeBase;

// encodingOf returns 'UTF-8', 'UTF-16LE', 'UTF-16BE', 'not UTF-8' for any other text, or 'binary'.
export function encodingOf(value) {
  const [first, second] = value.bytes;
  const marked = first === 0xff && second === 0xfe ? 'UTF-16LE' : first === 0xfe && second === 0xff && 'UTF-16BE';
  if (marked && decodeStrictly(value, marked)?.includes('\0') === false) {
    return marked;
  }
  if (value.bytes.includes(0)) {
    return 'binary';
  }
  return decodeStrictly(value, 'UTF-8') === null ? 'not UTF-8' : 'UTF-8';
}

export const isUTF16 = (encoding) => encoding.startsWith('UTF-16');

// textOf returns the text of a value, or null if it is binary. Unless the value is whole, its last character may be cut,
// and is left out then.
export function textOf(value, encoding = encodingOf(value)) {
  if (encoding === 'binary') {
    return null;
  }
  if (isUTF16(encoding)) {
    return new TextDecoder(encoding).decode(value.bytes, { stream: !value.whole });
  }
  return decodeStrictly(value, 'UTF-8') ?? decodeWithStandIns(value.whole ? value.bytes : withoutCutCharacter(value.bytes));
}

// withoutCutCharacter drops the last bytes of a part of a value, if they may be the beginning of a character.
function withoutCutCharacter(bytes) {
  for (let back = 1; back <= Math.min(3, bytes.length); back++) {
    if (sequenceLength(bytes.at(-back)) > back) {
      return bytes.subarray(0, -back);
    }
  }
  return bytes;
}

// characterStart returns an index of a text, or the one before it if it would split a surrogate pair. Half of a pair
// could be taken for an invalid byte.
export const characterStart = (text, index) => index - (text.codePointAt(index - 1) > 0xffff ? 1 : 0);

function decodeStrictly({ bytes, whole }, encoding) {
  try {
    return new TextDecoder(encoding, { fatal: true, ignoreBOM: true }).decode(bytes, { stream: !whole });
  } catch {
    return null;
  }
}

function decodeWithStandIns(bytes) {
  const parts = [];
  for (let at = 0; at < bytes.length;) {
    const codes = [];
    while (at < bytes.length && codes.length < unitsAtOnce) {
      const code = codePointAt(bytes, at);
      codes.push(code ?? escapeBase + bytes[at]);
      at += code === null ? 1 : sequenceLength(bytes[at]);
    }
    parts.push(String.fromCodePoint(...codes));
  }
  return parts.join('');
}

// sequenceLength returns the length of the UTF-8 sequence that a byte begins, or 0 if none begins with it.
const sequenceLength = (byte) => (byte < 0x80 ? 1 : byte < 0xc2 ? 0 : byte < 0xe0 ? 2 : byte < 0xf0 ? 3
  : byte < 0xf5 ? 4 : 0);

const leastCodePoint = { 2: 0x80, 3: 0x800, 4: 0x10000 }; // by the length of a sequence; a smaller one is overlong

// codePointAt returns the code point of the UTF-8 sequence at an index, or null if that isn't valid.
function codePointAt(bytes, at) {
  const length = sequenceLength(bytes[at]);
  if (length === 1) {
    return bytes[at];
  }
  if (length === 0 || at + length > bytes.length) {
    return null;
  }
  let code = bytes[at] & (0x7f >> length);
  for (let i = at + 1; i < at + length; i++) {
    if ((bytes[i] & 0xc0) !== 0x80) {
      return null;
    }
    code = (code << 6) | (bytes[i] & 0x3f);
  }
  const isSurrogate = code >= 0xd800 && code <= 0xdfff;
  return code < leastCodePoint[length] || code > 0x10ffff || isSurrogate ? null : code;
}
