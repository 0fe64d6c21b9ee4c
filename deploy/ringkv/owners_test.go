//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/readcmd"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

func TestRestoreSaysWhatIsLeftToDoAboutOwners(t *testing.T) {
	const (
		adopted = `{"folders":{"":{"in":"consul"},"app/":{"in":"ringkv"}}}`
		unknown = `{"folders":{"":{"in":"consul"},"app/":{"in":"unknown"}}}`
		consuls = `{"folders":{"":{"in":"consul"}}}`
		empty   = `{"folders":{}}`

		unreadable = ""
	)
	// cluster has one table of folders until it is told the backup's, and then another.
	var inConsul string
	var restored []byte
	cluster := func(before, after string) clitest.HandlerTransport {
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
				_, _ = io.WriteString(w, strings.Replace(clitest.ExportLine(1), "}",
					`,"version":"000d162d6dcd290e-3f667a0e42feb466"}`, 1))
				return
			}
			_, _ = io.WriteString(w, clitest.ExportLine(1))
		}
	}
	dir, said := t.TempDir(), clitest.Hints(t)
	if _, _, err := clitest.PlayOver(t, cluster(adopted, ""), backupcmd.Backup, dir); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ before, after, only, want string }{
		{adopted, adopted, "", ""},
		{unknown, adopted, "", ""},
		{unknown, unknown, "", "is still unknown"},
		{unknown, adopted, "-only=1", "only a restore without -only"},
		{"{}", "{}", "", "this cluster has no -from-consul"},
		{empty, empty, "", "this cluster has no -from-consul"},
	} {
		said()
		_, _, err := clitest.PlayOver(t, cluster(tt.before, tt.after), backupcmd.Restore, append(strings.Fields(tt.only), dir)...)
		_, more, found := strings.Cut(said(), "through the gateway http://gw:8001\n")
		if err != nil || !found || !strings.Contains(more, tt.want) || (more == "") != (tt.want == "") {
			t.Errorf("%+v: restore says %q (%v)", tt, more, err)
		}
	}

	// Live keys of another Consul aren't hidden.
	for names, taken := range map[string]bool{`[]`: true, `["app/a"]`: false} {
		inConsul = names
		_, _, err := clitest.PlayOver(t, cluster(consuls, consuls), backupcmd.Restore, dir)
		if text := said(); (err == nil) != taken || strings.Contains(string(restored), `"ringkv"`) != taken ||
			strings.Contains(text, "adopt -no-copy app/") == taken {
			t.Errorf("with %s in Consul, restore writes %s, and says %q (%v)", names, restored, text, err)
		}
	}
	const released = `{"folders":{"":{"in":"consul"},"app/":{"in":"consul","turn":2}}}`
	inConsul = `["app/a"]`
	_, _, err := clitest.PlayOver(t, cluster(released, released), backupcmd.Restore, dir)
	if text := said(); err != nil || strings.Contains(text, "-no-copy") || !strings.Contains(text, "ringkv adopt app/") {
		t.Errorf("after a release, restore says %q (%v)", text, err)
	}
	restored = nil
	_, _, err = clitest.PlayOver(t, cluster(unreadable, consuls), backupcmd.Restore, dir)
	if text := said(); err != nil || restored != nil || !strings.Contains(text, "can't restore which folders") {
		t.Errorf("without the present table, restore writes %s, and says %q (%v)", restored, text, err)
	}

	// A cluster may have a table, though it has never migrated.
	dir = t.TempDir()
	if _, _, err := clitest.PlayOver(t, cluster(empty, ""), backupcmd.Backup, dir); err != nil {
		t.Fatal(err)
	}
	_, _, err = clitest.PlayOver(t, cluster("{}", "{}"), backupcmd.Restore, dir)
	if text := said(); err != nil || strings.Contains(text, "has no -from-consul") {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

// gatewayWithPin responds as a gateway of 0.13 that has an entry in -consul-keys, and the key app/l/k under it.
func gatewayWithPin(pin string, hidesTable bool) clitest.HandlerTransport {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch path := r.URL.Path; {
		case path == "/kv/"+record.FoldersKey && hidesTable:
			http.Error(w, `{"error":"forbidden","outcome":"none"}`, http.StatusForbidden)
		case path == "/kv/"+record.FoldersKey:
			_, _ = fmt.Fprintf(w, `{"folders":{},"consul_keys":[%q]}`, pin)
		case path == "/cut", path == "/kv/"+record.BackupKey:
			http.Error(w, `{"error":"not_found"}`, http.StatusNotFound)
		case strings.HasPrefix(path, "/kv/"+pin), r.URL.Query().Has("key"):
			w.Header().Set("Ringkv-Warning-Name", "shadowed")
			_, _ = io.WriteString(w, `{"key":"app/l/k","value":"shadowed"}`+"\n")
		case path == "/export", strings.HasPrefix(path, "/log/"):
			w.Header().Set("Ringkv-In-Consul", pin)
			_, _ = io.WriteString(w, `{"key":"app/l/k","value":"shadowed"}`+"\n")
		case strings.HasPrefix(path, "/list/"):
			w.Header().Set("Ringkv-In-Consul", pin)
			_, _ = io.WriteString(w, `{"keys":[{"key":"app/l/k"}]}`)
		default:
			_, _ = io.WriteString(w, "{}")
		}
	}
}

func TestCommandsRejectAGatewayThatStillHasPins(t *testing.T) {
	place := t.TempDir()
	for _, tt := range []struct {
		pin        string
		hidesTable bool
		command    cli.Command
		args       string
	}{
		{"app/l/", false, backupcmd.Backup, place},
		{"*/k", false, backupcmd.Backup, place},
		{"app/l/", false, backupcmd.Export, "app/"},
		{"app/l/", true, backupcmd.Export, "app/"},
		{"*/k", true, backupcmd.Export, "app/"},
		{"app/l/", false, readcmd.Get, "-r app/"},
		{"app/l/", false, readcmd.Ls, "-l -r app/"},
		{"app/l/", false, historycmd.Log, "app/"},
		{"app/l/", false, readcmd.Get, "-json app/l/k"},
		{"app/l/", false, historycmd.Erase, "-yes app/l/k"},
	} {
		out, _, err := clitest.PlayOver(t, gatewayWithPin(tt.pin, tt.hidesTable), tt.command, strings.Fields(tt.args)...)
		out = strings.TrimSuffix(out, keyfile.IncompleteLine)
		if !strings.Contains(fmt.Sprint(err), "to -from-consul at all gateways, and then remove -consul-keys") || out != "" {
			t.Errorf("with the pin %s, %s %s prints %q (%v)", tt.pin, tt.command.Name, tt.args, out, err)
		}
	}
	if files, err := os.ReadDir(place); err != nil || len(files) > 0 {
		t.Errorf("the backup has left %v (%v)", files, err)
	}
}

func TestATokenForOneFolderExportsBesideAFolderInConsul(t *testing.T) {
	clitest.Hints(t)
	gateway := clitest.HandlerTransport(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/export":
			w.Header().Set("Content-Type", "application/x-ndjson")
			w.Header().Set("Ringkv-In-Consul", "app/old/")
			_, _ = io.WriteString(w, clitest.ExportLine(1))
		case "/kv/app/old/":
			http.Error(w, `{"error":"not_supported","outcome":"none"}`, http.StatusNotImplemented)
		default:
			http.Error(w, `{"error":"forbidden","outcome":"none"}`, http.StatusForbidden)
		}
	})
	if out, _, err := clitest.PlayOver(t, gateway, backupcmd.Export, "app/"); err != nil || out != clitest.ExportLine(1) {
		t.Errorf("export prints %q (%v)", out, err)
	}
}

// A gateway of 0.13 skips a line whose version is from before the end of its key's pin.
func TestAnImportSendsNoVersions(t *testing.T) {
	clitest.Hints(t)
	file := filepath.Join(t.TempDir(), "keys")
	clitest.WriteFile(t, file, []byte(`{"key":"a","value":"1","version":"000d162d6dcd290e-3f667a0e42feb466"}`+"\n"))
	sent := ""
	_, _, err := clitest.Play(t, backupcmd.Import, []string{file}, func(r *http.Request, body string) (int, io.Reader) {
		if r.URL.Path == "/import" {
			sent = body
		}
		return http.StatusOK, strings.NewReader(`{"stored":1}`)
	})
	if want := `{"key":"a","value":"1"}` + "\n"; err != nil || sent != want {
		t.Errorf("import sends %q (%v), want %q", sent, err, want)
	}
}
