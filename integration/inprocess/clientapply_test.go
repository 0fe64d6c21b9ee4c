package inprocess_test

import (
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

type loggedChange struct{ Key, Change, Reason, Version string }

// readLog returns the lines of /log/.
func readLog(t *testing.T, kv *client.Client, name string, query url.Values) (changes []loggedChange) {
	t.Helper()
	resp, err := kv.Do(t.Context(), client.Request{Path: "/log/", Key: name, Query: query})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(resp.Body); ; {
		var change loggedChange
		if err := lines.Decode(&change); err == io.EOF {
			return changes
		} else if err != nil {
			t.Fatal(err)
		}
		changes = append(changes, change)
	}
}

func TestClientAppliesAllChangesOrNone(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		ctx := t.Context()
		first, err := kv.Apply(ctx, client.Change{Key: "app/a", Value: []byte("1")}, client.Change{Key: "app/x/b"},
			client.Change{Key: "other", Value: []byte("\xff")})
		if err != nil {
			t.Fatal(err)
		}
		changes := []client.Change{{Key: "app/a", Version: first, Value: []byte("2")},
			{Key: "app/x/b", Version: first, Delete: true}, {Key: "app/c", TTL: 10 * time.Second}}
		for name, tt := range map[string]struct {
			change     client.Change
			isConflict bool
		}{
			"a key that exists":       {client.Change{Key: "other"}, true},
			"a failed check":          {client.Change{Key: "missing", Version: first, Check: true}, true},
			"a deletion with a value": {client.Change{Key: "other", Version: first, Delete: true, Value: []byte("v")}, false},
			"a check with a TTL":      {client.Change{Key: "other", Version: first, Check: true, TTL: time.Hour}, false},
			"a short TTL":             {client.Change{Key: "new", TTL: time.Second}, false},
			"a name that isn't UTF-8": {client.Change{Key: "new\xff"}, false},
		} {
			_, err := kv.Apply(ctx, append(changes, tt.change)...)
			if err == nil || errors.Is(err, client.ErrConflict) != tt.isConflict || !strings.Contains(err.Error(), tt.change.Key[:3]) {
				t.Errorf("%s: %v", name, err)
			}
		}
		c.ExpectKeys(t, "g1", "app/", inprocess.Keys{"app/a": "1", "app/x/b": ""})

		const reason = "Zoë:\n100% more"
		second, err := kv.Apply(client.WithReason(ctx, reason),
			append(changes, client.Change{Key: "other", Version: first, Check: true})...)
		if _, version, _ := kv.Get(ctx, "app/a"); err != nil || version != second {
			t.Fatalf("Apply = %s, %v, and the key has %s", second, err, version)
		}
		time.Sleep(9 * time.Second)
		c.ExpectKeys(t, "g1", "app/", inprocess.Keys{"app/a": "2", "app/c": ""})
		time.Sleep(4 * time.Second)
		c.ExpectKeys(t, "g1", "app/", inprocess.Keys{"app/a": "2"})

		if err := kv.Delete(client.WithReason(ctx, strings.Repeat("é", 1<<20)), "app/a"); err != nil {
			t.Fatal(err)
		}
		if log := readLog(t, kv, "app/a", nil); len(log) != 3 || log[0].Reason != "" || log[1].Reason != reason ||
			!strings.HasSuffix(log[2].Reason, "é…") {
			t.Errorf("the log is %+v", log)
		}
	})
}

func TestApplyKeepsTheVersionOnlyForTheRenewalOfALease(t *testing.T) {
	tier.CI(t)
	withClient(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		const lease = `"type":"text/vnd.ringkv.lease","value":"a","ttl":"1m"`
		send := func(version, members, others string) (string, error) {
			resp, err := kv.Do(t.Context(), client.Request{Method: "POST", Path: "/apply/",
				Body: []byte(`{"keys":[{"key":"k","version":"` + version + `",` + members + `}` + others + `]}`)})
			if err != nil {
				return "", err
			}
			defer resp.Body.Close()
			var result struct{ Version string }
			err = json.NewDecoder(resp.Body).Decode(&result)
			return result.Version, err
		}
		for name, tt := range map[string]struct {
			first, second, others string
			keeps                 bool
		}{
			"a renewal":       {lease, lease, "", true},
			"another value":   {lease, `"value":"b","ttl":"1m"`, "", false},
			"other flags":     {lease, lease + `,"flags":1`, "", false},
			"another type":    {lease, `"type":"text/plain","value":"a","ttl":"1m"`, "", false},
			"an expiry time":  {lease, `"value":"a","expires":4000000000`, "", false},
			"a further key":   {lease, lease, `,{"key":"l","value":""}`, false},
			"a first TTL":     {`"type":"text/vnd.ringkv.lease","value":"a"`, lease, "", false},
			"an ordinary TTL": {`"value":"a","ttl":"1m"`, `"value":"a","ttl":"1m"`, "", false},
		} {
			first, _ := send("", tt.first, "")
			time.Sleep(2 * time.Second)
			second, err := send(first, tt.second, tt.others)
			if _, stored, _ := kv.Get(t.Context(), "k"); err != nil || stored != second || (second == first) != tt.keeps {
				t.Errorf("%s: after %s, the response has %s and the key %s; error: %v", name, first, second, stored, err)
			}
			if err := kv.Delete(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := send("", lease+`,"expires":4000000000`, ""); err == nil {
			t.Error("a value may have both a TTL and an expiry time")
		}
	})
}
