package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The repeating runtime is Go's runtime with the edits below. It runs a synctest bubble the same way
// each time, provided that the process has one processor and GOGC=off. It reads two variables:
const (
	// seedVariable seeds all random numbers in a bubble.
	seedVariable = "SIMULATION_SEED"
	// garbageVariable is how far the heap may grow beyond twice its live size, such as 64MiB.
	garbageVariable = "SIMULATION_GARBAGE"
)

// An edit replaces a piece of text that occurs exactly once in a file below GOROOT/src.
type edit struct{ file, old, new string }

// runtimeEdits fit Go 1.27. TestRepeats says whether they fit another release, and still suffice.
var runtimeEdits = []edit{
	// Hash functions, map order, hash/maphash and math/rand: a fixed seed at start-up, and one
	// sequence for all threads.
	{"runtime/rand.go", "globalRand.state.Init(*seed)", "globalRand.state.Init([32]byte{})"},
	{"runtime/rand.go", "mp.cheaprand = uint32(rand())", "mp.cheaprand = uint32(bootstrapRand())"},
	{"runtime/rand.go", "mp.cheaprand64 = rand()", "mp.cheaprand64 = bootstrapRand()"},
	{"runtime/rand.go", "func rand() uint64 {", `func rand() uint64 {
	state := &outerRand
	if getg().bubble != nil {
		state = &bubbleRand
	}
	*state += 0x9e3779b97f4a7c15 // SplitMix64
	x := (*state ^ *state>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

var outerRand, bubbleRand uint64

func stockRand() uint64 {`},

	// The choice among the ready cases of a select, and among timers of the same instant.
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = rand32()"},

	// A goroutine keeps the processor, also in a system call. It loses it after a minute, so that
	// a timer can still end an endless loop.
	{"runtime/proc.go", "const forcePreemptNS = 10 * 1000 * 1000", "const forcePreemptNS = 60 * 1000 * 1000 * 1000"},
	{"runtime/proc.go", "// Drop allpLock so we can take sched.lock.", "if !sysretake { continue }"},

	// The global run queue gets no turn on every 61st tick, which is counted from process start.
	{"runtime/proc.go", "pp.schedtick%61 == 0", "false"},

	// No mutex enters starvation mode, which depends on real time.
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {\n\treturn nanotime()",
		"func internal_sync_nanotime() int64 {\n\treturn 1"},

	// Garbage is collected only between two instants of fake time, when the whole bubble is blocked.
	// A collection empties no sync.Pool and leaves no goroutine runnable, not even the scavenger. So
	// the bubble can't tell when it happened.
	{"runtime/mgc.go", "if poolcleanup != nil {", "if false {"},
	{"runtime/mgcscavenge.go", "c <- 1\n\tscavenger.park()", "c <- 1\n\tblock()"},
	{"runtime/synctest.go", "\tbubble := &synctestBubble{", `	garbage, _ := parseByteCount(gogetenv("` + garbageVariable + `"))
	bubbleRand = 0
	for _, c := range []byte(gogetenv("` + seedVariable + `")) {
		bubbleRand = bubbleRand*31 + uint64(c)
	}
	drainRunQueues()
	bubble := &synctestBubble{`},
	{"runtime/synctest.go", "\t\tbubble.now = next\n", `		bubble.now = next
		if gcController.heapLive.Load() > 2*gcController.heapMarked+uint64(garbage) {
			unlock(&bubble.mu)
			gp.bubble = nil
			GC()
			drainRunQueues()
			gp.bubble = bubble
			lock(&bubble.mu)
		}
`},
	{"runtime/synctest.go", "var bubbleGen ", `func drainRunQueues() {
	for Gosched(); !runqempty(getg().m.p.ptr()) || !sched.runq.empty(); {
		Gosched()
	}
}

var bubbleGen `},

	// A context keeps its children in a map of pointers, whose order depends on their addresses. It
	// cancels them in the order of a random number that each draws instead.
	{"context/context.go", `"errors"`, `"cmp"; "errors"; "maps"; "math/rand/v2"; "slices"`},
	{"context/context.go", "children map[canceler]struct{}", "children map[canceler]uint64"},
	{"context/context.go", "make(map[canceler]struct{})", "make(map[canceler]uint64)"},
	{"context/context.go", "p.children[child] = struct{}{}", "p.children[child] = rand.Uint64()"},
	{"context/context.go", "for child := range c.children {", `byDraw := func(a, b canceler) int {
		return cmp.Compare(c.children[a], c.children[b])
	}
	for _, child := range slices.SortedFunc(maps.Keys(c.children), byDraw) {`},
}

var errDownloadedToolchain = errors.New("this toolchain lies in Go's module cache, where Go refuses overlays")

// writeOverlay writes edited copies of Go's files into dir, and returns the file to pass to
// go's -overlay flag. It only reads from goroot.
func writeOverlay(dir, goroot, moduleCache string, edits []edit) (string, error) {
	if rel, err := filepath.Rel(moduleCache, goroot); err == nil && filepath.IsLocal(rel) {
		return "", errDownloadedToolchain
	}
	replace := map[string]string{}
	for _, e := range edits {
		original := filepath.Join(goroot, "src", e.file)
		edited := filepath.Join(dir, strings.ReplaceAll(e.file, "/", "-"))
		latest, isEdited := replace[original]
		if !isEdited {
			latest = original
		}
		source, err := os.ReadFile(latest)
		if err != nil {
			return "", err
		}
		if n := strings.Count(string(source), e.old); n != 1 {
			return "", fmt.Errorf("%s has %q %d times, not once: adapt runtimeEdits to this version of Go",
				original, e.old, n)
		}
		if err := os.WriteFile(edited, []byte(strings.Replace(string(source), e.old, e.new, 1)), 0o600); err != nil {
			return "", err
		}
		replace[original] = edited
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o600)
}
