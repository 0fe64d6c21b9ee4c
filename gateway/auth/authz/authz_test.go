package authz

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// clientWith returns a client whose token has some rules. table may be nil.
func clientWith(t *testing.T, rules acltest.Rules, table *ownership.Table) Client {
	t.Helper()
	control := acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{"token": rules}))
	rights, err := control.Client(t.Context(), consulacl.Request{Token: "token"})
	if err != nil {
		t.Fatal(err)
	} else if table == nil {
		return NewClient(rights, nil, false)
	}
	return NewClient(rights, fixedTable{table}, false)
}

type fixedTable struct{ *ownership.Table }

func (f fixedTable) View(context.Context) (*ownership.View, error) {
	return ownership.NewView(f.Table, ownership.Flags{}), nil
}

// allButSecrets may write all keys, except those in secret/ and app/secret/.
var allButSecrets = acltest.Rules{"": Write, "secret/": "deny", "app/secret/": "deny"}

// storeWith returns a Store that has some keys, and the store behind it.
func storeWith(t *testing.T, keys ...string) (*ConsulStore, *clustertest.Store) {
	b := clustertest.NewStore(t)
	b.Fill(keys...)
	return NewConsulStore(b), b
}

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](pages func(func(T, error) bool)) (err error) {
	for _, err = range pages {
		break
	}
	return err
}

// writesOf returns the result of each kind of write.
func writesOf(ctx context.Context, s *ConsulStore, k Key, name string) map[string]error {
	rec, always := record.Record{Value: []byte("new")}, func(record.Record) bool { return true }
	return map[string]error{
		"Put":          errorOf(s.Put(ctx, k, rec)),
		"PutIf":        errorOf(s.PutIf(ctx, k, rec, always)),
		"Replace":      s.Replace(ctx, k, rec, func(record.Record) bool { return false }),
		"DryRun.PutIf": errorOf(s.DryRun(func(_, _ record.Record) {}).PutIf(ctx, k, rec, always)),
		"Delete":       errorOf(s.Delete(ctx, k)),
		"DeleteIf":     errorOf(s.DeleteIf(ctx, k, always)),
		"Change":       errorOf(s.Change(ctx, k, func(record.Record) *record.Record { return &rec })),
		"ChangeWithIntent": errorOf(s.ChangeWithIntent(ctx, k, Intent{Checks: true},
			func(record.Record) (*record.Record, error) { return &rec, nil })),
		"Transact": errorOf(s.Transact(ctx, Set{name: k}, Transaction{Keys: []string{name}, MaxBytes: 1 << 10,
			Decide: func(map[string]record.Record) ([]record.Record, error) {
				return []record.Record{{Key: name, Value: rec.Value}}, nil
			}})),
	}
}

// A handler that forgets to authorize has only zero values.
func TestZeroValuesOpenNothing(t *testing.T) {
	s, _ := storeWith(t, "a")
	ctx := t.Context()
	history := NewHistory(func(context.Context, asof.Query) Lines {
		return func(yield func([]asof.Line, error) bool) { yield([]asof.Line{{Key: "a"}}, nil) }
	})
	readPast := func(asof.Query) (*asof.Answer, error) { return &asof.Answer{Lines: []asof.Line{{Key: "a"}}}, nil }
	_, _, streamErr := new(Streams).AwaitDated(ctx, Key{}, nil)
	results := map[string]error{
		"Key":              errorOf(Client{}.Key(ctx, Read, "a")),
		"Keys":             errorOf(Client{}.Keys(ctx, Read, []string{"a"})),
		"Prefix":           errorOf(Client{}.Prefix(ctx, Read, "")),
		"Readable":         errorOf(Client{}.Readable(ctx, []string{"a"})),
		"Past":             errorOf(Client{}.Past(ctx, asof.Query{}, readPast)),
		"Get":              errorOf(s.Get(ctx, Key{}, ReadOptions{})),
		"Await":            errorOf(NewWatcher(nil, nil).Await(ctx, Key{}, nil)),
		"AwaitDated":       streamErr,
		"Scan":             firstError(s.Scan(Client{}, Range{}).Pages(ctx)),
		"Whole":            errorOf(s.Whole(ctx, Prefix{})),
		"Collect":          errorOf(s.Collect(ctx, Prefix{})),
		"Snapshot of keys": errorOf(s.Snapshot(ctx, Peer(), nil, kv.ReadSet{Keys: []string{"a"}}, ReadOptions{}, nil)),
		"Snapshot of trees": errorOf(s.Snapshot(ctx, Client{}, nil, kv.ReadSet{Trees: []kv.Tree{{Values: true}}},
			ReadOptions{}, newAccount())),
		"History.OfKey":    firstError(history.OfKey(ctx, Key{}, asof.Query{Key: "a"}, nil)),
		"History.Whole":    firstError(history.Whole(ctx, Prefix{}, asof.Query{}, nil)),
		"History.Readable": firstError(history.Readable(ctx, Prefix{}, asof.Query{})),
	}
	maps.Copy(results, writesOf(ctx, s, Key{}, "a"))
	for method, err := range results {
		if !errors.Is(err, errUnauthorized) {
			t.Errorf("%s: %v, want a refusal", method, err)
		}
	}
}

func newAccount() *limits.Account { return (*limits.Limit)(nil).Budget(1<<20, "").Open() }

func TestAKeyOpensOnlyWhatWasAuthorized(t *testing.T) {
	s, behind := storeWith(t, "a", "b", record.FoldersKey)
	ctx, before := t.Context(), behind.Held("b")
	forReading, _ := Peer().Key(ctx, Read, "b")
	protected, _ := Peer().Key(ctx, Write, record.FoldersKey)
	for _, k := range []Key{forReading, protected} {
		for method, err := range writesOf(ctx, s, k, k.Name()) {
			if !IsDenied(err) {
				t.Errorf("%s of %+v: %v, want a denial", method, k, err)
			}
		}
	}
	a, _ := Peer().Key(ctx, Write, "a")
	if err := writesOf(ctx, s, a, "b")["Transact"]; !IsDenied(err) {
		t.Errorf("a transaction on b with the Key of a: %v, want a denial", err)
	}
	_, err := s.Put(ctx, a, record.Record{Key: "b", Value: []byte("renamed")})
	if err != nil || string(behind.Held("a").Value) != "renamed" || behind.Held("b").Version != before.Version {
		t.Errorf("a record named b, put with the Key of a (%v): a = %q, b = %q", err, behind.Held("a").Value,
			behind.Held("b").Value)
	}
}

func TestTheOwnershipTableNeedsRightsOnItsNames(t *testing.T) {
	for name, tt := range map[string]struct {
		table    ownership.Table
		readable bool
	}{
		"readable names": {ownership.Table{Folders: ownership.Entries{"": {}, "app/": {}}, Pins: []string{"*/.lock"}}, true},
		"a folder":       {table: ownership.Table{Folders: ownership.Entries{"secret/": {}}}},
		"a new folder":   {table: ownership.Table{Entering: []string{"secret/"}}},
		"a move":         {table: ownership.Table{Move: &ownership.Move{Folder: "secret/"}}},
		"a pin":          {table: ownership.Table{Pins: []string{"secret/x"}}},
		"a former pin":   {table: ownership.Table{FormerPins: map[string]int{"secret/x": 0}}},
		"a tied lock":    {table: ownership.Table{Ties: ownership.Ties{"secret/lock": ""}}},
		"a tied folder":  {table: ownership.Table{Ties: ownership.Ties{"lock": "secret/"}}},
	} {
		c := clientWith(t, allButSecrets, &tt.table)
		const key = record.FoldersKey
		_, err := c.Key(t.Context(), Read, key)
		listed, listErr := c.Readable(t.Context(), []string{key, "app/a"})
		if (err == nil) != tt.readable || listErr != nil || listed[key].Denied() == tt.readable || listed["app/a"].Denied() {
			t.Errorf("with %s, %s: %v, and a list has %v (%v)", name, key, err, listed, listErr)
		}
	}
}

func TestNameLeftOut(t *testing.T) {
	c := clientWith(t, acltest.Rules{"app/": Read, "app/secret/": "deny"}, nil)
	for _, tt := range []struct {
		prefix string
		names  []string
		want   string
	}{
		{"app/", nil, ""},
		{"app/", []string{"app/a b/", "*/.lock", "", "ap"}, "app/a%20b/,*/.lock,*,ap"},
		{"app/", []string{"app/secret/x", "app/a/", "*/secret/y"}, "app/a/,..."},
		{"app/", []string{"app/secret/x"}, "..."},
		{"app/", []string{"app/1", "app/2", "app/3", "app/4", "app/5", "app/6"}, "app/1,app/2,app/3,app/4,app/5,..."},
		{"", []string{"app/a/"}, ""},
	} {
		h := http.Header{}
		if c.NameLeftOut(t.Context(), h, tt.prefix, tt.names); h.Get(LeftOutHeader) != tt.want {
			t.Errorf("%q below %q: the header is %q, want %q", tt.names, tt.prefix, h.Get(LeftOutHeader), tt.want)
		}
	}
}

func TestSnapshotsLeaveOutDeniedKeys(t *testing.T) {
	s, _ := storeWith(t, "app/a", "app/secret/x", "web/a")
	app, web := kv.Tree{Prefix: "app/", Values: true}, kv.Tree{Prefix: "web/", Values: true}
	deleted := kv.Tree{Prefix: "app/s"}
	got, err := s.Snapshot(t.Context(), clientWith(t, allButSecrets, nil), nil,
		kv.ReadSet{Trees: []kv.Tree{app, web, deleted}}, ReadOptions{}, newAccount())
	if held := fmt.Sprint(slices.Sorted(maps.Keys(got.Held))); err != nil || held != "[app/a web/a]" ||
		!slices.Equal(got.Filtered, []kv.Tree{app, deleted}) {
		t.Errorf("the snapshot has %s, and the filtered trees %v (%v)", held, got.Filtered, err)
	}
}

// A key that appears after the dry run is authorized, too.
func TestWholeFailsAtADeniedKey(t *testing.T) {
	s, behind := storeWith(t, "app/a")
	p, err := clientWith(t, allButSecrets, nil).Prefix(t.Context(), Read, "app/")
	if err != nil {
		t.Fatal(err)
	}
	all, err := s.Whole(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	behind.Fill("app/secret/x")
	for keys, err := range all.PagesWithValues(t.Context(), "") {
		if !IsDenied(err) || keys.Len() > 0 {
			t.Errorf("a page has %d keys (%v), want a denial", keys.Len(), err)
		}
	}
	if _, err := s.Whole(t.Context(), p); !IsDenied(err) {
		t.Errorf("the next dry run: %v, want a denial", err)
	}
}

func TestABatchWritesNoKeyThatWasNotAuthorized(t *testing.T) {
	s := NewStore(acceptsAll{})
	writable, _ := Peer().Key(t.Context(), Write, "a")
	forReading, _ := Peer().Key(t.Context(), Read, "b")
	protected, _ := Peer().Key(t.Context(), Write, record.FoldersKey)
	for k, want := range map[Key]error{writable: nil, forReading: ErrNotBatched, protected: ErrNotBatched, {}: ErrNotBatched} {
		if err := s.ChangeBatch(t.Context(), []Key{k}, Batch{})[0].Err; err != want {
			t.Errorf("a batch of %+v: %v, want %v", k, err, want)
		}
	}
}

func TestReadHeadsReadsNoKeyThatWasNotAuthorized(t *testing.T) {
	s := NewStore(acceptsAll{})
	forReading, _ := Peer().Key(t.Context(), Read, "b")
	for k, want := range map[Key]bool{forReading: true, {}: false} {
		if head := s.ReadHeads(t.Context(), []Key{k})[0]; (head != nil) != want {
			t.Errorf("the head of %+v is %v", k, head)
		}
	}
}

type acceptsAll struct{ kv.Store }

func (acceptsAll) ChangeBatch(_ context.Context, b Batch) []coordinator.BatchResult {
	return make([]coordinator.BatchResult, len(b.Keys))
}

func (acceptsAll) ReadHeads(_ context.Context, keys []string) []*record.Record {
	return slices.Repeat([]*record.Record{{}}, len(keys))
}
