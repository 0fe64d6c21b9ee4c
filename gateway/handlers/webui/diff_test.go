//go:build unix

package webui_test

import (
	"fmt"
	"os"
	"testing"
)

// The page compares values, and checks names, as the ringkv command does.
func TestDiffAndNames(t *testing.T) {
	o := newOperator(t, startBrowser(t), false)
	o.visit("?view=cluster")
	o.run(`Promise.all(['diff', 'diffview', 'encoding', 'json', 'keyname', 'kv']
		.map((name) => import('./page/' + name + '.js')))
		.then((modules) => { Object.assign(window, ...modules); })`)
	o.run(`window.compare = (...texts) => diffView(...texts.map((text) => withText({ type: 'text/plain' }, text)));
		window.texts = (view, selector) => Array.from(view.querySelectorAll(selector), (e) => e.textContent);
		window.expect = (what, got, want) => {
			if (String(got) !== String(want)) throw new Error(what + ': got ' + got + ', want ' + want);
		}`)
	for name, script := range map[string]string{
		"the command's diffs": withExamples(t, "../../../deploy/ringkv/internal/linediff/testdata/examples.json", diffExamples),
		"the command's names": withExamples(t, "../../../hashring/base/keyname/testdata/names.json", nameExamples),
		"random texts":        randomDiffs,
		"large values":        largeDiffs,
		"JSON":                jsonDiffs,
		"invalid bytes":       invalidBytes,
		"parts of values":     partialDiffs,
	} {
		t.Run(name, func(t *testing.T) {
			if err := o.tab.Run(o.ctx, "{"+script+"}", nil); err != nil {
				t.Error(err)
			}
		})
	}
}

func withExamples(t *testing.T, path, script string) string {
	t.Helper()
	examples, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("const examples = %s; expect('has examples', examples.length > 0, true); %s", examples, script)
}

const diffExamples = `for (const example of examples) {
	const view = compare(example.old, example.new);
	while (view.querySelector('.fold')) view.querySelector('.fold').click();
	const numbers = (tag, side) => Array.from(view.querySelectorAll(tag), (row) => row.dataset[side]);
	expect(example.name + ', removed', numbers('del', 'old'), example.removed ?? []);
	expect(example.name + ', added', numbers('ins', 'new'), example.added ?? []);
}`

const nameExamples = `for (const { name, empty_value, verdict, why } of examples) {
	const mistake = checkName(name, !empty_value);
	expect(name + ' passes', mistake === null, verdict === 'ok');
	if (mistake) expect(name + ' is about: ' + why, mistake.reason.includes(why), true);
	if (verdict === 'refuse') expect(name + ' is refused', mistake.refused, true);
}`

// The edits must lead to the new text, and keep as many items as the longest common subsequence has.
const randomDiffs = `let seed = 1;
const random = (n) => (seed = seed * 48271 % 2147483647) % n;
for (let round = 0; round < 3000; round++) {
	const [a, b] = [0, 1].map(() => Array.from({ length: random(14) }, () => 'abcde'[random(2 + round % 4)]));
	const result = [...a];
	let kept = a.length;
	for (const edit of diff(a, b).edits.reverse()) {
		kept -= result.splice(edit.a[0], lengthOf(edit.a), ...b.slice(...edit.b)).length;
	}
	const common = a.reduce((above, x) => b.reduce(
		(row, y, j) => [...row, x === y ? above[j] + 1 : Math.max(row[j], above[j + 1])], [0]), Array(b.length + 1).fill(0));
	expect(a + ' to ' + b, [result, kept], [b, common.at(-1)]);
}`

const largeDiffs = `const lines = (word, length) => Array.from({ length }, (_, i) => (word + i).padEnd(63) + '\n');
const old = lines('old', 1 << 17); // 8 MiB
let view = compare(old.join(''), lines('new', 1 << 17).join(''));
expect('no shared line', [texts(view, '.head b'), texts(view, '.rows > *').length], ['+131,072', '−131,072', 202]);
view = compare(old.join(''), old.with(5, 'a\n').with(-5, 'b\n').join(''));
expect('two lines far apart', texts(view, 'ins'), ['a', 'b']);
const some = old.slice(0, 10000);
view = compare(some.join(''), some.toReversed().join(''));
expect('reversed lines', texts(view, '.remark').join().includes('differ too much'), true);
view = compare(some.join(''), some.map((line, i) => (i % 2 ? line : 'x\n')).join(''));
expect('many edits', texts(view, '.fold'), '4,900 more changes');
const long = 'word '.repeat(100000);
view = compare(long + 'old ' + long, long + 'new ' + long);
expect('one long line', [texts(view, 'mark'), view.textContent.length < 3000], ['old', 'new', true]);
const part = long.slice(0, 2000);
view = compare([part, 'a ', part, 'b ', part].join(''), [part, 'longer ', part, 'c ', part].join(''));
expect('two changes in a long line', texts(view, 'mark'), ['a', 'b', 'longer', 'c']);`

// Decoding must lose no byte, and must find the same characters as the browser's decoder.
const invalidBytes = `const valueOf = (text) => ({ ...withText({ type: 'text/plain' }, text),
	bytes: Uint8Array.from(text, (c) => c.charCodeAt(0)) });
for (const other of ['caf\xe8', 'caf\\xe9', 'caf\xc3\xa9', 'caf\xef\xbf\xbd']) {
	const view = diffView(valueOf('caf\xe9'), valueOf(other));
	expect(other, [texts(view, '.head b'), texts(view, 'del .bytes'), texts(view, 'ins .bytes').includes('\\xe9')],
		['+1', '−1', '\\xe9', false]);
}
for (const [bytes, text] of [['\xff\xfea\0\xe9\0', 'a\xe9'], ['\xfe\xff\0a\xd8\x3d\xde\0', 'a\u{1f600}'], ['a\0', null],
	['\xff\xfea\0b', null], ['\xff\xfe\x3d\xd8a\0', null], ['\xff\xfe\0\0a\0\0\0', null], ['\xff\xfe!', '\udcff\udcfe!']]) {
	expect('the text of ' + escape(bytes), textOf(valueOf(bytes)), text);
}
expect('two encodings', texts(diffView(valueOf('a'), valueOf('\xff\xfea\0')), '.remark'),
	'The texts are equal, but their encodings differ.');
const long = 'x'.repeat(20000);
for (const pair of [['\u{1f480}', '\u{1f481}'], ['\u{1f480}', '\u{1f880}']]) {
	expect('half a character', texts(compare(...pair.map((c) => long + c)), '.unseen'), []);
}
let seed = 1;
const random = (n) => (seed = seed * 48271 % 2147483647) % n;
const edges = [0x41, 0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xdf, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5];
for (let round = 0; round < 10000; round++) {
	const bytes = Uint8Array.from({ length: random(9) }, () => edges[random(edges.length)]);
	const text = textOf({ bytes, whole: true });
	expect('bytes', [...text].flatMap((c) => (c.isWellFormed() ? [...new TextEncoder().encode(c)] : byteOf(c))), bytes);
	expect('characters of ' + bytes, text.toWellFormed().replaceAll('\ufffd', ''),
		new TextDecoder().decode(bytes).replaceAll('\ufffd', ''));
}`

// Values whose compared parts are equal must neither show a difference, nor pass for equal.
const partialDiffs = `const partOf = (length, size) => ({ ...withText({}, 'line\n'.repeat(length)), whole: false, size });
const binary = (last) => ({ ...withText({}, 'x'.repeat(300)), bytes: new Uint8Array(300).fill(last, -1) });
for (const [a, b, want] of [[partOf(10, 900), partOf(12, 900), 'may differ'], [partOf(10, 900), partOf(12, 901), 'differ'],
	[binary(0xfe), binary(0xff), 'differ']]) {
	const view = diffView(a, b);
	expect(want, [texts(view, '.head b'), texts(view, '.remark').at(-1)],
		['', 'These parts are equal. The values ' + want + ' further on.']);
}`

const jsonDiffs = `
expect('numbers', texts(compare('{"a":9007199254740992,"b":1}', '{"a":9007199254740993,"b":1}'), 'ins'),
	'  "a": 9007199254740993,');
expect('only spaces', texts(compare('{"a":1}', '{"a": 1}'), 'ins'), '{"a": 1}');
expect('deep nesting', indented('['.repeat(1000) + ']'.repeat(1000)), null);
let seed = 1;
const random = (n) => (seed = seed * 48271 % 2147483647) % n;
const some = (make) => Array.from({ length: random(4) }, make);
const text = () => some(() => '"\\{}[],: \n\u2028'[random(11)]).join('');
const value = (depth) => [text, () => random(9), () => some(() => value(depth + 1)),
	() => Object.fromEntries(some(() => [text(), value(depth + 1)]))][random(depth < 4 ? 4 : 2)]();
for (let round = 0; round < 1000; round++) {
	const list = [value(0)];
	expect('indented', indented(JSON.stringify(list, null, random(2))), JSON.stringify(list, null, 2));
}`
