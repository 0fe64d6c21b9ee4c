package sessions

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/consultest"
)

const someID = "c41fefd8-6186-0bf9-86f1-2ac2e65f5085"

// A fakeAgent answers each request with a status and a body.
type fakeAgent func(*http.Request) (int, string)

func (f fakeAgent) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := f(r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body)),
		Header: http.Header{"X-Consul-Index": {"1"}, "X-Consul-Lastcontact": {"0"}}}, nil
}

func (f fakeAgent) sessions(t *testing.T, reached ...string) *Consul {
	t.Helper()
	client, err := api.NewClient(&api.Config{Address: "localhost:1", HttpClient: &http.Client{Transport: f}})
	if err != nil {
		t.Fatal(err)
	}
	return New(client, limitstest.Expect(t, reached...))
}

func TestOnlyTwoAnswersTogetherEndASession(t *testing.T) {
	for _, tt := range []struct {
		info, renew   int
		alive, failed bool
	}{
		{200, 404, false, false},
		{200, 200, true, false},
		{200, 403, false, true},
		{200, 500, false, true},
		{500, 404, false, true},
		{404, 404, false, true},
	} {
		_, alive, err := fakeAgent(func(r *http.Request) (int, string) {
			if r.Method == http.MethodPut {
				return tt.renew, `[{"ID":"` + someID + `"}]`
			}
			if !r.URL.Query().Has("consistent") {
				t.Errorf("%s isn't a consistent read", r.URL)
			}
			return tt.info, "[]"
		}).sessions(t).Look(t.Context(), someID)
		if alive != tt.alive || (err != nil) != tt.failed {
			t.Errorf("%+v: Look = %v, %v", tt, alive, err)
		}
	}
}

// watched is what a program's watches have seen in a Consul that lists these nodes. With x it is that of
// another cluster.
type watched struct {
	t      *testing.T
	listed string
}

func (w watched) View() *placement.View {
	seen := new(placement.Snapshot)
	for id := range strings.FieldsSeq(w.listed) {
		seen.Members = append(seen.Members, placement.Member{ID: id, Addr: id})
	}
	view, err := placementtest.NewView(placementtest.Chain(w.t, 3, "a b c"), seen)
	if err != nil {
		w.t.Fatal(err)
	}
	return view
}

func (w watched) Displaced() *membership.Conflict {
	if strings.Contains(w.listed, "x") {
		return new(membership.Conflict)
	}
	return nil
}

func TestOnlyTheOwnConsulSpeaksOfSessions(t *testing.T) {
	other, err := placementtest.Chain(t, 3, "x y z").Encode()
	if err != nil {
		t.Fatal(err)
	}
	for listed, want := range map[string]error{"a b": nil, "c": ErrForeignConsul, "x y z": ErrForeignConsul,
		"a b c x y z": ErrForeignConsul} {
		for _, info := range []string{"[]", `[{"ID":"` + someID + `"}]`} {
			agent := fakeAgent(func(r *http.Request) (int, string) {
				isKey := r.URL.Path == "/v1/kv/ringkv/prod/placement"
				if isKey && strings.Contains(listed, "x") {
					return 200, `[{"Value":"` + base64.StdEncoding.EncodeToString(other) + `"}]`
				}
				if isKey || r.Method == http.MethodPut {
					return 404, ""
				}
				if r.URL.Path != "/v1/health/service/prod" {
					return 200, info
				}
				var entries []string
				for id := range strings.FieldsSeq(listed) {
					entries = append(entries, `{"Service":{"Address":"h","Port":1,"Meta":{"node_id":"`+id+`"}}}`)
				}
				return 200, "[" + strings.Join(entries, ",") + "]"
			})
			c := OfCluster(agent.sessions(t).client, nil, "prod", watched{t, listed})
			if _, alive, err := c.Look(t.Context(), someID); !errors.Is(err, want) || alive != (want == nil && info != "[]") {
				t.Errorf("with %s in a Consul that lists %s: %v, %v, want %v", info, listed, alive, err, want)
			}
		}
	}
}

func TestMalformedIDsNeverReachConsul(t *testing.T) {
	c := fakeAgent(func(r *http.Request) (int, string) {
		t.Errorf("Consul is asked for %s", r.URL)
		return 500, ""
	}).sessions(t)
	for _, id := range []string{"bad", "../list", someID + "0", "x" + someID[1:], someID[:35] + "-"} {
		if _, alive, err := c.Look(t.Context(), id); alive || err != nil {
			t.Errorf("Look(%q) = %v, %v, want a session that doesn't exist", id, alive, err)
		}
	}
}

func TestLookupsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		c := fakeAgent(func(r *http.Request) (int, string) {
			asked.Add(1)
			<-r.Context().Done()
			return 200, "[]"
		}).sessions(t, "session_lookups")
		var clients sync.WaitGroup
		for range 3 * maxLookups {
			clients.Go(func() {
				if _, _, err := c.Look(t.Context(), someID); err == nil {
					t.Error("a Consul that hangs has ended a session")
				}
			})
		}
		if synctest.Wait(); asked.Load() != maxLookups {
			t.Errorf("%d requests at once, want %d", asked.Load(), maxLookups)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := c.Look(ctx, someID); err == nil || !strings.Contains(err.Error(), "earlier lookups") {
			t.Errorf("one more lookup ends with %v", err)
		}
		clients.Wait()
	})
}

func TestRealConsulWithACLs(t *testing.T) {
	agent := consultest.StartACL(t)
	create := func(entry *api.SessionEntry) string {
		id, _, err := agent.Client.Session().CreateNoChecks(entry, nil)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	living := strings.ToUpper(create(&api.SessionEntry{Behavior: "delete", LockDelay: time.Hour}))
	ended := create(nil)
	if _, err := agent.Client.Session().Destroy(ended, nil); err != nil {
		t.Fatal(err)
	}
	reader := New(agent.NewClient(agent.Grant(`session_prefix "" { policy = "read" }`).SecretID), nil)
	want := record.Lock{Session: living, Delete: true, Delay: time.Minute}
	if lock, alive, err := reader.Look(t.Context(), living); lock != want || !alive || err != nil {
		t.Errorf("a living session: %+v, %v, %v, want %+v", lock, alive, err, want)
	}
	if _, alive, err := reader.Look(t.Context(), ended); alive || err != nil {
		t.Errorf("an ended session: %v, %v", alive, err)
	}
	if ids, _, err := reader.List(t.Context(), 0); len(ids) != 1 || err != nil {
		t.Errorf("List = %q, %v, want the living session", ids, err)
	}
	for _, token := range []string{"", agent.Grant(`node_prefix "" { policy = "read" }`).SecretID} {
		if _, _, err := New(agent.NewClient(token), nil).Look(t.Context(), living); !errors.Is(err, ErrHidden) {
			t.Errorf("with the token %q, which may not read sessions: %v, want ErrHidden", token, err)
		}
	}
}

func TestASessionIDHasOnlyTheFormWithDashes(t *testing.T) {
	const id = "adf4238a-882b-9ddc-4A9D-5b6758e4159e"
	for text, want := range map[string]bool{
		id: true, "{" + id + "}": false, "urn:uuid:" + id: false, "adf4238a882b9ddc4a9d5b6758e4159e": false,
		"g" + id[1:]: false,
	} {
		if got := isUUID(text); got != want {
			t.Errorf("isUUID(%q) = %v, want %v", text, got, want)
		}
	}
}
