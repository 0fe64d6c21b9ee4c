package linediff

import (
	"encoding/json"
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// An example has the numbers of the lines that a diff must mark, counted from 1.
type example struct {
	Name, Old, New string
	Removed, Added []int
}

func examples(t testing.TB) (all []example) {
	text, err := os.ReadFile("testdata/examples.json")
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// marked returns the numbers of the marked lines, as a reader would count them from the hunks' headers.
func marked(t *testing.T, diff iter.Seq[Line]) (removed, added []int) {
	was, is, length := 1, 1, 0
	for l := range diff {
		switch l.Kind {
		case Hunk:
			if _, err := fmt.Sscanf(l.Text, "@ -%d,%d +%d,%d @@", &was, &length, &is, &length); err != nil {
				t.Fatal(err)
			}
		case Removed:
			removed, was = append(removed, was), was+1
		case Added:
			added, is = append(added, is), is+1
		case Unchanged:
			was, is = was+1, is+1
		}
	}
	return removed, added
}

func textOf(diff iter.Seq[Line]) string {
	var b strings.Builder
	for l := range diff {
		fmt.Fprintf(&b, "%c%s\n", l.Kind, l.Text)
	}
	return b.String()
}

func TestExamples(t *testing.T) {
	for _, e := range examples(t) {
		for _, diff := range []iter.Seq[Line]{Unified(e.Old, e.New), Abridged(e.Old, e.New)} {
			if removed, added := marked(t, diff); !slices.Equal(removed, e.Removed) || !slices.Equal(added, e.Added) {
				t.Errorf("%s: marks %v and %v, want %v and %v", e.Name, removed, added, e.Removed, e.Added)
			}
		}
	}
}

func checkMarksAllChanges(t *testing.T, was, is string) {
	without := func(text string, numbers []int) string {
		lines := slices.Collect(strings.Lines(text))
		for _, n := range numbers {
			lines[n-1] = ""
		}
		return strings.Join(lines, "")
	}
	if removed, added := marked(t, Unified(was, is)); without(was, removed) != without(is, added) {
		t.Fatalf("the unmarked lines of %q and %q differ", was, is)
	}
	if (textOf(Abridged(was, is)) == "") != (was == is) {
		t.Fatalf("the abridged diff of %q and %q is wrong about whether they differ", was, is)
	}
}

func FuzzMarksAllChanges(f *testing.F) {
	for _, e := range examples(f) {
		f.Add(e.Old, e.New)
	}
	f.Fuzz(checkMarksAllChanges)
}

// Random texts need more depth than one search has.
func TestMarksAllChangesOfRandomTexts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for kinds := range 100 {
		line := func(int) string { return fmt.Sprintln(random.IntN(2 + kinds)) }
		checkMarksAllChanges(t, generate(random.IntN(1500), line), generate(random.IntN(1500), line))
	}
}

func generate(size int, piece func(i int) string) string {
	var b strings.Builder
	for i := 0; b.Len() < size; i++ {
		b.WriteString(piece(i))
	}
	return b.String()[:size]
}

func numbered(size int, format string) string {
	return generate(size, func(i int) string { return fmt.Sprintf(format, i) })
}

func TestLongLineShowsEachChange(t *testing.T) {
	was := numbered(100_000, `"é%d":1,`)
	got := textOf(Abridged(was, strings.NewReplacer(`"é70":1`, `"é70":2`, `"é7000":1`, `"é7000":true`).Replace(was)))
	const want = `-…é68":1,"é69":1,"é70":1,"é71":1,"é72":1,"é73…
-…":1,"é6999":1,"é7000":1,"é7001":1,"é7002":1,"…
+…é68":1,"é69":1,"é70":2,"é71":1,"é72":1,"é73…
+…":1,"é6999":1,"é7000":true,"é7001":1,"é7002":1,"…
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestAbridgedCountsWhatItLeavesOut(t *testing.T) {
	was := numbered(9000*6, "%05d\n")
	for is, want := range map[string]int{strings.ReplaceAll(was, "0\n", "x\n"): 1800, "x\n": 9001} {
		shown, omitted := 0, 0
		for l := range Abridged(was, is) {
			n := 0
			if l.Kind == Removed || l.Kind == Added {
				shown++
			} else if _, err := fmt.Sscanf(l.Text, " Not shown: %d", &n); err == nil {
				omitted += n
			}
		}
		if omitted == 0 || shown+omitted != want {
			t.Errorf("shows %d lines and counts %d more, of %d", shown, omitted, want)
		}
	}
}

// largePairs returns values of 8 MiB that are costly in different ways.
func largePairs() map[string][2]string {
	const size = 8 << 20
	random := rand.New(rand.NewPCG(1, 2))
	lines := []string{strings.Repeat("a", 34) + "\n", strings.Repeat("b", 34) + "\n"}
	either := func(int) string { return lines[random.IntN(2)] }
	return map[string][2]string{
		"no shared line":   {numbered(size, "a%33d\n"), numbered(size, "b%33d\n")},
		"shortest lines":   {strings.Repeat("\n", size), strings.Repeat("b\n", size/2)},
		"one line":         {strings.Repeat("a,", size/2), strings.Repeat("b,", size/2)},
		"two random lines": {generate(size, either), generate(size, either)},
	}
}

func TestLargeValuesAreBounded(t *testing.T) {
	tier.CI(t)
	for name, pair := range largePairs() {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := textOf(Abridged(pair[0], pair[1]))
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if allocated > 160<<20 || len(got) > 2*maxBytes || !strings.Contains(got, "Not shown") {
			t.Errorf("%s: allocates %d MiB for a diff of %d bytes:\n%.300s", name, allocated>>20, len(got), got)
		}
	}
}

func BenchmarkLargeValues(b *testing.B) {
	for name, pair := range largePairs() {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				textOf(Abridged(pair[0], pair[1]))
			}
		})
	}
}
