//go:build unix

package main

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestRestoreSaysWhatIsLeftToDoAboutOwners(t *testing.T) {
	const (
		adopted = `{"folders":{"":{"in":"consul"},"app/":{"in":"ringkv"}}}`
		unknown = `{"folders":{"":{"in":"consul"},"app/":{"in":"unknown"}}}`
		consuls = `{"folders":{"":{"in":"consul"}}}`
		pins    = `{"folders":{},"consul_keys":["locks/"]}`

		unreadable = ""
	)
	// cluster has one table of folders until it is told the backup's, and then another.
	var inConsul string
	var restored []byte
	cluster := func(before, after string) handlerTransport {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			switch r.URL.Path {
			case "/kv/" + record.FoldersKey:
				if before == unreadable {
					w.WriteHeader(http.StatusForbidden)
				}
				_, _ = io.WriteString(w, before)
				return
			case "/folders/restored":
				before = after
				restored, _ = io.ReadAll(r.Body)
			case "/v1/kv/app/":
				_, _ = io.WriteString(w, inConsul)
				return
			case "/cut":
				http.Error(w, `{"error":"not_found"}`, http.StatusNotFound)
				return
			case "/export":
				w.Header().Set("Ringkv-In-Consul", "*")
				_, _ = io.WriteString(w, strings.Replace(line(1), "}", `,"version":"000d162d6dcd290e-3f667a0e42feb466"}`, 1))
				return
			}
			_, _ = io.WriteString(w, line(1))
		}
	}
	dir, said := t.TempDir(), hints(t)
	if _, _, err := playOver(t, cluster(adopted, ""), backupCommand, dir); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ before, after, only, want string }{
		{adopted, adopted, "", ""},
		{unknown, adopted, "", ""},
		{unknown, unknown, "", "is still unknown"},
		{unknown, adopted, "-only=1", "only a restore without -only"},
		{"{}", "{}", "", "this cluster has no -from-consul"},
		{pins, pins, "", "this cluster has no -from-consul"},
	} {
		said()
		_, _, err := playOver(t, cluster(tt.before, tt.after), restoreCommand, append(strings.Fields(tt.only), dir)...)
		_, more, found := strings.Cut(said(), "through the gateway http://gw:8001\n")
		if err != nil || !found || !strings.Contains(more, tt.want) || (more == "") != (tt.want == "") {
			t.Errorf("%+v: restore says %q (%v)", tt, more, err)
		}
	}

	// Live keys of another Consul aren't hidden.
	for names, taken := range map[string]bool{`[]`: true, `["app/a"]`: false} {
		inConsul = names
		_, _, err := playOver(t, cluster(consuls, consuls), restoreCommand, dir)
		if text := said(); (err == nil) != taken || strings.Contains(string(restored), `"ringkv"`) != taken ||
			strings.Contains(text, "adopt -no-copy app/") == taken {
			t.Errorf("with %s in Consul, restore writes %s, and says %q (%v)", names, restored, text, err)
		}
	}
	const released = `{"folders":{"":{"in":"consul"},"app/":{"in":"consul","turn":2}}}`
	inConsul = `["app/a"]`
	_, _, err := playOver(t, cluster(released, released), restoreCommand, dir)
	if text := said(); err != nil || strings.Contains(text, "-no-copy") || !strings.Contains(text, "ringkv adopt app/") {
		t.Errorf("after a release, restore says %q (%v)", text, err)
	}
	restored = nil
	_, _, err = playOver(t, cluster(unreadable, consuls), restoreCommand, dir)
	if text := said(); err != nil || restored != nil || !strings.Contains(text, "can't restore which folders") {
		t.Errorf("without the present table, restore writes %s, and says %q (%v)", restored, text, err)
	}

	// A cluster with -consul-keys has a table, though it never migrates.
	dir = t.TempDir()
	if _, _, err := playOver(t, cluster(pins, ""), backupCommand, dir); err != nil {
		t.Fatal(err)
	}
	_, _, err = playOver(t, cluster("{}", "{}"), restoreCommand, dir)
	if text := said(); err != nil || strings.Contains(text, "has no -from-consul") {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

func TestCommandsNameTheKeysThatAPinHides(t *testing.T) {
	pinned := handlerTransport(func(w http.ResponseWriter, r *http.Request) {
		switch w.Header().Set("Content-Type", "application/json"); r.URL.Path {
		case "/cut":
			http.Error(w, `{"error":"not_found"}`, http.StatusNotFound)
		case "/kv/" + record.FoldersKey:
			_, _ = io.WriteString(w, `{"folders":{},"consul_keys":["*2"]}`)
		case "/export":
			w.Header().Set("Ringkv-In-Consul", "*2")
			_, _ = io.WriteString(w, line(1)+line(2))
		default:
			_, _ = io.WriteString(w, "{}")
		}
	})
	said := hints(t)
	for _, c := range []command{exportCommand, backupCommand} {
		_, _, err := playOver(t, pinned, c, t.TempDir())
		if text := said(); err != nil || !strings.Contains(text, "Consul's: 2. Those values may be old") {
			t.Errorf("%s says %q (%v)", c.name, text, err)
		}
	}
	if _, _, err := playOver(t, pinned, readersCommand, "32"); !errors.Is(err, errAllInConsul) {
		t.Errorf("readers says %v", err)
	}
}
