package consulacl

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// connect returns the Consul of an agent, and closes its connections in the end.
func connect(t *testing.T, agent *consultest.Agent) Consul {
	t.Helper()
	config := api.DefaultConfig()
	config.Address = agent.Addr
	c, err := NewConsul(config, func() string { return config.Token })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	return c
}

// Package consulacl rests on these answers of Consul.
func TestWhatARealConsulSays(t *testing.T) {
	t.Setenv("CONSUL_HTTP_TOKEN", consultest.Root) // the program's own, which no client may use
	agent := consultest.StartACL(t)
	// A request without a token would get this one.
	if _, err := agent.Client.Agent().UpdateDefaultACLToken(consultest.Root, nil); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"app/there", `app/"exists"`} {
		if _, err := agent.Client.KV().Put(&api.KVPair{Key: key}, nil); err != nil {
			t.Fatal(err)
		}
	}
	app := agent.Grant(`
		key_prefix "app/" { policy = "write" }
		key_prefix "app/secret" { policy = "deny" }
		key_prefix "doc/" { policy = "read" }`)
	deleted := agent.Grant(`key_prefix "" { policy = "write" }`)
	if _, err := agent.Client.ACL().TokenDelete(deleted.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	consul := connect(t, agent)
	emptyKey := "Must provide key"
	if consultest.AtLeast(t, agent.Client, 1, 22, 4) {
		emptyKey = ""
	}
	long := strings.Repeat("<", 1000)
	for _, tt := range []struct {
		name, token string
		questions   string // r and w for a permission, and a key
		want        string // y and n; empty if the token is unknown
		strange     string
	}{
		{"all is allowed", app.SecretID, "w app/a", "y", ""},
		{"keys that Consul has", app.SecretID, `w app/there|r app/there|r app/a|w app/"exists"`, "yyyy",
			""},
		{"some is denied", app.SecretID, "r app/a|r app/secret|w doc/x|r doc/x|w app/there", "ynnyy", ""},
		{"a key that is a part of the answer", app.SecretID, "r exists|w doesn't exist", "nn", ""},
		{"long keys", app.SecretID, strings.Repeat("|r app/"+long, maxKeyBytes/1000)[1:],
			strings.Repeat("y", maxKeyBytes/1000), ""},
		{"too much for one transaction", app.SecretID, strings.Repeat("|r app/"+long, AtOnce)[1:],
			strings.Repeat("y", AtOnce), ""},
		{"many keys", app.SecretID, strings.Repeat("|r x", AtOnce)[1:],
			strings.Repeat("n", AtOnce), ""},
		{"no token", anonymous, "r app/a|w app/a", "nn", ""},
		{"a deleted token", deleted.SecretID, "r app/a", "", ""},
		{"an unknown token", "8d6c1b1e-7a53-4c0e-9d0c-2f5f5d0f8a11", "r app/a", "", ""},
		{"a long token", strings.Repeat("t", 15<<10), "r app/a", "", ""},
		{"words that nobody here knows", consultest.Root, "r app/a|r ", "yn", emptyKey},
	} {
		var questions []Question
		for part := range strings.SplitSeq(tt.questions, "|") {
			p := map[byte]Permission{'r': Read, 'w': Write}[part[0]]
			questions = append(questions, Question{part[2:], p})
		}
		a, err := consul.Ask(t.Context(), tt.token, questions)
		got := ""
		for _, may := range a.Allowed {
			got += map[bool]string{true: "y", false: "n"}[may]
		}
		if err != nil || got != tt.want || a.Unknown != (tt.want == "") || a.Strange != tt.strange {
			t.Errorf("%s: %q %+v, %v, want %q", tt.name, got, a, err, tt.want)
		}
		if tt.token == app.SecretID && strings.Contains(tt.want, "n") &&
			a.Name != fmt.Sprintf("token with AccessorID '%s'", app.AccessorID) {
			t.Errorf("%s: Consul calls the token %q", tt.name, a.Name)
		}
	}
	brief, _, err := agent.Client.ACL().TokenCreate(&api.ACLToken{ExpirationTTL: time.Hour}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]time.Time{app.SecretID: {},
		brief.SecretID: *brief.ExpirationTime} {
		if got, err := consul.ReadSelf(t.Context(), token); err != nil || !got.Expires.Equal(want) {
			t.Errorf("ReadSelf = %v, %v, want %v", got, err, want)
		}
	}
	agent.Kill()
	if a, err := consul.Ask(t.Context(), anonymous, []Question{{"a", Read}}); err == nil {
		t.Errorf("a Consul that is gone says %+v", a)
	}
}

func TestARealConsulWithoutACLs(t *testing.T) {
	consul := connect(t, consultest.Start(t))
	a, err := consul.Ask(t.Context(), "made up", []Question{{"a", Read}, {"a", Write}})
	if err != nil || a.Unknown || !a.Allowed[0] || !a.Allowed[1] {
		t.Errorf("a token that was made up: %+v, %v, want all allowed", a, err)
	}
}

// Before 1.14, Consul refuses a transaction of more than 64 operations in these words.
func TestAConsulWithSmallTransactions(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var ops api.TxnOps
		if err := json.NewDecoder(r.Body).Decode(&ops); err != nil || len(ops) > 64 {
			http.Error(w, fmt.Sprintf("Transaction contains too many operations (%d > 64)", len(ops)),
				http.StatusRequestEntityTooLarge)
			return
		}
		var said api.TxnResponse
		for i, op := range ops {
			if strings.HasSuffix(op.KV.Key, "7") {
				said.Errors = append(said.Errors, &api.TxnError{OpIndex: i, What: "Permission denied"})
			}
		}
		w.WriteHeader(http.StatusConflict)
		json.NewEncoder(w).Encode(said)
	}))
	defer old.Close()
	questions := make([]Question, AtOnce)
	for i := range questions {
		questions[i] = Question{fmt.Sprint(i), Read}
	}
	a, err := connect(t, &consultest.Agent{Addr: old.URL}).Ask(t.Context(), "token", questions)
	if err != nil || len(a.Allowed) != AtOnce {
		t.Fatalf("Ask = %+v, %v, want %d answers", a, err, AtOnce)
	}
	for i, may := range a.Allowed {
		if may != (i%10 != 7) {
			t.Errorf("key %d is allowed: %v", i, may)
		}
	}
}
