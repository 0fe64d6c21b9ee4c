package consulacl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/fakeconsul"
	"ringkv/integration/harness/tier"
)

// A newerConsul is the HTTP API of a fake, with the validation of Consul after 1.22.3. It also refuses the names that
// contain "future", by a rule that ringkv doesn't know, and those that contain "huge", as too large.
type newerConsul struct {
	*fake
	refusal atomic.Int64 // if not 0, the status of each response
}

func newNewerConsul(t *testing.T) *newerConsul {
	n := &newerConsul{fake: newFake()}
	var err error
	if n.via, err = NewConsul(&api.Config{Transport: &http.Transport{}, HttpClient: &http.Client{Transport: n}},
		func() string { return "own" }); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *newerConsul) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if status := n.refusal.Load(); status != 0 {
		http.Error(w, "a text that names app/secret", int(status))
	} else if r.Header.Get("X-Consul-Token") == "own" {
		http.Error(w, "Permission denied", http.StatusForbidden)
	} else if r.Method == http.MethodGet { // a token reads itself
		fmt.Fprint(w, "{}")
	} else {
		fakeconsul.ValidatingTxns(http.HandlerFunc(n.serveTxn)).ServeHTTP(w, r)
	}
	return w.Result(), nil
}

func (n *newerConsul) serveTxn(w http.ResponseWriter, r *http.Request) {
	var ops api.TxnOps
	var questions []Question
	json.NewDecoder(r.Body).Decode(&ops)
	for _, op := range ops {
		if strings.Contains(op.KV.Key, "future") {
			http.Error(w, "Invalid key in transaction: a new rule", http.StatusBadRequest)
			return
		} else if strings.Contains(op.KV.Key, "huge") {
			http.Error(w, "Request body too large", http.StatusRequestEntityTooLarge)
			return
		}
		questions = append(questions,
			Question{op.KV.Key, map[api.KVOp]Permission{api.KVCheckIndex: Read, api.KVCheckNotExists: Write}[op.KV.Verb]})
	}
	a, err := n.Ask(r.Context(), r.Header.Get("X-Consul-Token"), questions)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	} else if a.Unknown {
		http.Error(w, "ACL not found", http.StatusForbidden)
		return
	}
	var resp api.TxnResponse
	for i, allowed := range a.Allowed {
		if !allowed {
			resp.Errors = append(resp.Errors, &api.TxnError{OpIndex: i, What: "Permission denied"})
		}
	}
	w.WriteHeader(http.StatusConflict)
	json.NewEncoder(w).Encode(resp)
}

var oddNames = []string{"doc/My%20Report", "doc/name ", " doc", "/doc", "doc/../a", "doc/%2E%2E", "doc/future", "doc/huge"}

// expectOnlyDenied checks a client that may read all keys but one, and write none.
func expectOnlyDenied(t *testing.T, c Client, denied string) {
	t.Helper()
	keys := slices.Concat([]string{"a", ""}, oddNames, []string{"z"})
	var may Verdicts
	if err := decided(t, func() (err error) { may, err = c.Which(t.Context(), Read, keys); return err }); err != nil {
		t.Fatal(err)
	}
	for i, key := range keys {
		read := decided(t, func() error { return c.May(t.Context(), Read, key) })
		write := decided(t, func() error { return c.May(t.Context(), Write, key) })
		if want := key != denied && key != ""; may.Has(i) != want || (read == nil) != want || write == nil {
			t.Errorf("with %q denied, %q is listed: %v. Its read gets %v, and its write %v", denied, key, may.Has(i), read, write)
		}
	}
}

func TestRefusedNamesBesideARealConsul(t *testing.T) {
	tier.CI(t)
	server := consultest.StartACL(t)
	ac := startControl(t, server.Addr, server.Grant(`acl = "read"`).SecretID)
	for _, denied := range oddNames {
		token := server.Grant(fmt.Sprintf(`key_prefix "" { policy = "read" } key %q { policy = "deny" }`, denied))
		expectOnlyDenied(t, with(t, ac, token.SecretID), denied)
	}
	keyByKey := startControl(t, server.Addr, server.Grant(`node_prefix "" { policy = "read" }`).SecretID)
	stranger := server.Grant(`key_prefix "other/" { policy = "read" }`).SecretID
	for token, want := range map[string]error{consultest.Root: nil, stranger: ErrDenied, anonymous: ErrDenied} {
		c := with(t, keyByKey, token)
		if err := decided(t, func() error { return c.May(t.Context(), Write, oddNames[0]) }); !errors.Is(err, want) {
			t.Errorf("checked key by key, the token %s gets %v, want %v", token, err, want)
		}
	}
}

func TestARefusedNameIsDeniedIfKeysAreAskedAbout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNewerConsul(t)
		n.tokens["reader"] = map[string]Permission{"": Read}
		c := with(t, start(t, n.fake, "none"), "reader")
		may, err := c.Which(t.Context(), Read, slices.Concat([]string{"a"}, oddNames, []string{"z"}))
		if want := slices.Concat(Verdicts{true}, make(Verdicts, len(oddNames)), Verdicts{true}); err != nil || !slices.Equal(may, want) {
			t.Errorf("Which = %v, %v, want all but the odd names", may, err)
		}
		const cause = "checked key by key"
		err = c.May(t.Context(), Read, "app/secret ")
		if text := fmt.Sprint(err); !errors.Is(err, ErrDenied) || !strings.Contains(text, cause) || !strings.Contains(text, `"app/secret "`) {
			t.Errorf("May = %v, want a denial with the name and its cause", err)
		}
		if text := fmt.Sprint(c.AuthorizePrefix(t.Context(), Read, "app/secret ")); !strings.Contains(text, cause) || strings.Contains(text, "secret") {
			t.Errorf("an export says %q, want the cause without the name", text)
		}
		if why := c.control.WhyNamesAreDenied(); !strings.Contains(why, cause) || strings.Contains(why, "secret") {
			t.Errorf("the status says %q, want the cause without the name", why)
		}
		time.Sleep(uncheckedShown)
		if why := c.control.WhyNamesAreDenied(); why != "" {
			t.Errorf("much later, the status still says %q", why)
		}
	})
}

func TestARefusalIsNotCalledAnOutage(t *testing.T) {
	for _, status := range []int{http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusTooManyRequests} {
		synctest.Test(t, func(t *testing.T) {
			n := newNewerConsul(t)
			ac := start(t, n.fake, "none")
			c := with(t, ac, "app")
			n.refusal.Store(int64(status))
			beforeProbe := c.May(t.Context(), Read, "app/a")
			c.patient = true
			afterProbe := c.May(t.Context(), Read, "app/a")
			_, atStart := start(t, n.fake, "auto").Client(context.Background(), Request{})
			for _, text := range []string{fmt.Sprint(beforeProbe), fmt.Sprint(afterProbe), fmt.Sprint(atStart),
				ac.Status().Warning} {
				if !strings.Contains(text, http.StatusText(status)) || strings.Contains(text, "secret") {
					t.Errorf("%q, want the status %d without Consul's text", text, status)
				}
			}
			n.refusal.Store(0)
			if err := c.May(t.Context(), Read, "app/a"); err != nil {
				t.Errorf("after the refusals, May = %v", err)
			}
		})
	}
}
