package authors

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/reason"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// A world is a gateway's Notes, with a store and a Consul in memory.
type world struct {
	*Notes
	kv.Store // nil: notes need only Get and Put
	stop     func()

	mu                    sync.Mutex // guards what follows
	records               map[string]record.Record
	tokens                map[string]string // descriptions
	storeDown, consulDown bool
	hangs                 bool
	run                   record.Run // that of the next requests
	reason                string     // the same
	puts, gets, asked     int
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{records: map[string]record.Record{}, tokens: map[string]string{"secret": "bot"}}
		w.Notes = New(Options{Store: w, Describe: w.describe, Gateway: "gw", Limits: limits.New(nil),
			Log: slog.New(slog.DiscardHandler)})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = w.Run(ctx) })
		w.stop = func() { cancel(); running.Wait() }
		defer w.stop()
		test(t, w)
	})
}

var errDown = errors.New("down")

func (w *world) Get(ctx context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	if w.hangs {
		<-ctx.Done()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.gets++; w.storeDown {
		return record.Record{}, errDown
	}
	if rec := w.records[key]; rec.Expires == 0 || rec.Expires > time.Now().Unix() {
		return rec, nil
	}
	return record.Record{}, nil
}

func (w *world) Put(_ context.Context, rec record.Record) (record.Version, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.puts++; w.storeDown {
		return record.Version{}, errDown
	}
	w.records[rec.Key] = rec
	return record.Version{}, nil
}

func (w *world) describe(_ context.Context, token string) (accessor, description string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.asked++; w.consulDown {
		return "", "", errDown
	}
	if description, ok := w.tokens[token]; ok {
		return "id", description, nil
	}
	return "", "", nil
}

// set changes the world while Run is idle.
func (w *world) set(change func()) {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

// send makes a request, which writes if it has an author. It returns the number in its version.
func (w *world) send(request, from, token string) (number uint64) {
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequest(method, path, nil)
	r.RemoteAddr = from
	r.Header.Set("X-Consul-Token", token)
	r.Header.Set(record.RunHeader, w.run.String())
	r.Header.Set(reason.Header, w.reason)
	w.Tag(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if author := record.AuthorOf(r.Context()); author != nil {
			v := record.Version{Writer: 7}.By(author)
			author.Writes(v)
			number = v.Writer
		}
	})).ServeHTTP(httptest.NewRecorder(), r)
	return number
}

func (w *world) write(token string) uint64 { return w.send("PUT /kv/a", "10.0.0.7:1234", token) }

func (w *world) name(t *testing.T, number uint64) string {
	synctest.Wait()
	names := NewNames(w)
	names.Load(t.Context(), []uint64{number})
	return strings.TrimPrefix(names.Members(number), `,"by":`)
}

func (w *world) want(t *testing.T, number uint64, want string) {
	t.Helper()
	if got := w.name(t, number); got != want {
		t.Errorf("the note is %q, want %q", got, want)
	}
}

const (
	onlyAddress = `{"client":"10.0.0.7","gateway":"gw"}`
	withToken   = `{"client":"10.0.0.7","gateway":"gw","accessor":"id","description":"bot"}`
)

func TestWhichRequestsHaveAnAuthor(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for request, want := range map[string]bool{"PUT /kv/a": true, "DELETE /v1/kv/?recurse": true,
			"PUT /v1/txn": true, "POST /import": true, "POST /undo/a": true, "POST /apply/a/": true,
			"GET /kv/a": false, "HEAD /kv/a": false, "PUT /v1/session/create": false} {
			if got := w.send(request, "10.0.0.7:1", "") != 0; got != want {
				t.Errorf("%s has an author: %v", request, got)
			}
		}
	})
}

func TestAClientIsAnAddressAndAToken(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		number := w.write("secret")
		w.want(t, number, withToken)
		if again := w.send("PUT /v1/kv/b?token=secret", "10.0.0.7:99", ""); again != number {
			t.Errorf("from another port, the client is %x, and was %x", again, number)
		}
		w.want(t, w.write(""), onlyAddress)
		w.want(t, w.write(strings.Repeat("long", 1000)), onlyAddress)
		if w.puts != 3 || w.asked != 1 {
			t.Errorf("%d notes and %d calls to Consul, want 3 and 1", w.puts, w.asked)
		}
		w.want(t, w.write("unknown"), onlyAddress)
		w.want(t, w.send("PUT /kv/a", "[::1]:80", ""), `{"client":"::1","gateway":"gw"}`)
		w.want(t, w.send("PUT /kv/a", "proxy or [::1]:80", ""), `{"client":"::1","gateway":"gw"}`)
	})
}

func TestANoteOutlastsItsTokenAndDoesNotExpire(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		number := w.write("secret")
		w.set(func() { delete(w.tokens, "secret") })
		time.Sleep(day + time.Minute)
		w.write("secret") // a trusted client may go on with a deleted token
		time.Sleep(day - time.Second)
		w.write("secret")
		if w.stop(); w.puts != 2 {
			t.Errorf("%d notes in two days", w.puts)
		}
		time.Sleep(400 * day)
		w.want(t, number, withToken)
		w.want(t, record.Version{Writer: number}.Reindexed().Writer, withToken)
	})
}

func TestOutages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.storeDown, w.consulDown = true, true })
		number := w.write("secret")
		for i := range 100 {
			w.write(fmt.Sprint(i))
		}
		time.Sleep(time.Minute)
		w.set(func() { w.storeDown, w.puts, w.asked = false, 0, 0 })
		time.Sleep(10 * retryEvery)
		w.want(t, number, onlyAddress)
		if w.puts != 101 || w.asked > 10*notesAtOnce {
			t.Errorf("ten retries took %d writes and %d calls to Consul", w.puts, w.asked)
		}
		w.set(func() { w.consulDown = false })
		time.Sleep(retryEvery)
		w.want(t, number, withToken)
		if left := w.waiting(); len(left) > 0 {
			t.Errorf("%d notes still wait, or keep their token", len(left))
		}
	})
}

func TestNotesAreStoredAtShutdown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.storeDown = true })
		number := w.write("secret")
		w.set(func() { w.storeDown = false })
		w.stop()
		w.want(t, number, withToken)
	})
}

func TestManyClients(t *testing.T) {
	tier.CI(t)
	inWorld(t, func(t *testing.T, w *world) {
		for i := range 2 * maxClients {
			w.write(fmt.Sprint(i))
		}
		w.want(t, w.send("PUT /kv/a", "10.0.0.8:1", ""), `{"client":"10.0.0.8","gateway":"gw"}`)
		for i := range 4 * maxClients {
			w.send("PUT /kv/a", fmt.Sprintf("10.1.%d.%d:1", i/256%32, i%256), "")
		}
		if synctest.Wait(); w.puts != maxClients || len(w.Limits.Recent()) != 1 {
			t.Errorf("%d notes in a day, and the limits %v", w.puts, w.Limits.Recent())
		}
		time.Sleep(day + retryEvery)
		w.want(t, w.write("secret"), withToken)
		if len(w.byNumber) != 1 || len(w.names.byAddress) != 1 || len(w.byTag) != 1 {
			t.Errorf("%d clients and %d addresses are left", len(w.byNumber), len(w.names.byAddress))
		}
	})
}

func TestALongDescriptionIsCut(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.tokens["secret"] = "\x1b[2J\n<b>" + strings.Repeat("é", 1<<19) })
		text := w.name(t, w.write("secret"))
		got, _ := parse([]byte(text))
		if want := "\x1b[2J\n<b>" + strings.Repeat("é", 122) + "…"; got.Description != want ||
			strings.ContainsAny(text, "\x1b\n<") {
			t.Errorf("the note is %.500q", text)
		}
	})
}

func TestLookupsOfALog(t *testing.T) {
	tier.CI(t)
	inWorld(t, func(t *testing.T, w *world) {
		names := NewNames(w)
		names.Load(t.Context(), []uint64{1, 2, 1})
		names.Load(t.Context(), []uint64{2, 3})
		if w.gets != 12 {
			t.Errorf("%d reads for three numbers without a note, want four each", w.gets)
		}
		page := make([]uint64, 1000)
		for first := range uint64(40) {
			for i := range page {
				page[i] = first<<32 + uint64(i)
			}
			if names.Load(t.Context(), page); len(names.cached) > maxCached/entrySize+len(page) {
				t.Fatalf("%d numbers are cached", len(names.cached))
			}
		}
		w.hangs = true
		began := time.Now()
		names.Load(t.Context(), []uint64{1 << 60})
		names.Load(t.Context(), []uint64{1 << 61})
		if took := time.Since(began); took != loadTimeout {
			t.Errorf("two pages waited %v for nodes that hang", took)
		}
		if got := names.Members(1 << 61); got != unavailable {
			t.Errorf("a note that wasn't read is %q", got)
		}
	})
}

// Whatever lies under a note's key, a log stays one JSON object a line.
func FuzzNote(f *testing.F) {
	for _, seed := range []string{withToken, "{\"client\":\n\"a\"}", `{"client":1}`, `"}`, ""} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		if who, ok := parse(value); ok {
			text := who.encode()
			if _, ok := parse(text); !ok || !json.Valid(text) || strings.Contains(string(text), "\n") {
				t.Errorf("%q becomes %q", value, text)
			}
		}
	})
}

// knownWrite returns a function that does all that this package adds to a write of a known client.
func knownWrite() func() {
	r := httptest.NewRequest("PUT", "/kv/a", nil)
	r.Header.Set("X-Consul-Token", "2b6ac8b1-3a5c-4f0e-a3d8-5f2f70b4a9c1")
	h := New(Options{}).Tag(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		author := record.AuthorOf(r.Context())
		author.Writes(record.Version{}.By(author))
	}))
	sent := *r
	return func() { *r = sent; h.ServeHTTP(nil, r) }
}

func TestAWriteAllocatesOnce(t *testing.T) {
	tier.CI(t)
	if n := testing.AllocsPerRun(100, knownWrite()); n > 1 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkWrite(b *testing.B) {
	b.ReportAllocs()
	for write := knownWrite(); b.Loop(); {
		write()
	}
}

func TestAllRunsOfAClientShareOneNote(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var number uint64
		for w.run = 1; w.run <= 2*maxClients; w.run++ {
			number = w.write("secret")
			if !w.run.Made(record.Version{Writer: number}) {
				t.Fatalf("the run %v has written as %016x", w.run, number)
			}
		}
		w.want(t, number, withToken)
		if len(w.records) != 1 {
			t.Errorf("the runs have taken %d notes, want 1", len(w.records))
		}
		w.want(t, w.send("PUT /kv/a", "10.0.0.8:1", ""), `{"client":"10.0.0.8","gateway":"gw"}`)
		if step := w.send("POST /mirrors/a/", "10.0.0.7:1", ""); w.run.Made(record.Version{Writer: step}) {
			t.Error("a mirror's step belongs to a run")
		}
	})
}

func TestAReasonIsStoredBeforeTheResponse(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		plain := w.write("secret")
		w.reason = "Zo%C3%AB:%0A<b>"
		for _, w.run = range []record.Run{0, 1} {
			number := w.write("secret")
			names := NewNames(w)
			names.Load(t.Context(), []uint64{number})
			if got, want := names.Members(number), `,"by":`+withToken+`,"reason":"Zoë:\n\u003cb\u003e"`; got != want {
				t.Errorf("the run %v has %s, want %s", w.run, got, want)
			}
		}
		w.want(t, plain, withToken)

		w.set(func() { w.hangs, w.reason = true, "slow" })
		began := time.Now()
		for range 3 {
			w.write("unknown") // its note needs a read
		}
		if took := time.Since(began); took != reasonWait {
			t.Errorf("three writes waited %v for a note", took)
		}
	})
}

func TestEverNewReasonsCostNoName(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var number uint64
		w.set(func() { w.reasons.size = 40 })
		for i := range 100 {
			w.reason = fmt.Sprint(i)
			number = w.write("secret")
		}
		w.want(t, number, withToken+`,"reason":"`+lostReason+`"`)
		if want := 31; w.puts != want {
			t.Errorf("%d notes, want %d", w.puts, want)
		}
		w.reason = "0" // a job that is still running
		w.want(t, w.write("secret"), withToken+`,"reason":"0"`)
		w.want(t, w.send("PUT /kv/a", "10.0.0.8:1", ""), `{"client":"10.0.0.8","gateway":"gw"},"reason":"0"`)
		w.reason = ""
		w.want(t, w.write("other"), onlyAddress)
	})
}

func TestANoteThatCannotBeReadIsNotMissing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		number, names := w.write(""), NewNames(w)
		for _, want := range []string{unavailable, `,"by":` + onlyAddress} {
			w.set(func() { w.storeDown = want == unavailable })
			names.Load(t.Context(), []uint64{number})
			if got := names.Members(number); got != want {
				t.Errorf("the line has %q, want %q", got, want)
			}
		}
	})
}
