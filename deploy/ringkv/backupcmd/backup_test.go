//go:build unix

package backupcmd

//lint:file-ignore SA1019 age deprecates X25519 keys, but most users have such keys, and their backups must go on.

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

const (
	oldBackup  = "ringkv-19990101T000000Z.jsonl.gz"
	noonBackup = "ringkv-20000101T120001Z.jsonl.gz" // what a backup under play is named
)

func filesIn(dir string) (names []string) {
	all, _ := os.ReadDir(dir)
	for _, file := range all {
		names = append(names, file.Name())
	}
	return names
}

func TestBackupOverAScriptedGateway(t *testing.T) {
	type reply struct {
		status int
		body   io.Reader
	}
	ok := func(text string) reply { return reply{200, strings.NewReader(text)} }
	refuse := func(status int, name string) reply {
		return reply{status, strings.NewReader(`{"error":"` + name + `","detail":"` + name + `"}`)}
	}
	const (
		at   = "/at/2000-01-01T12:00:01Z/export"
		note = ` /kv/.ringkv/backup{"time":"2000-01-01T12:00:01Z","name":"` + noonBackup + `","keys":2,` +
			`"first":"2000-01-01T12:00:01Z"}`
		cut = `{"time":"2000-01-01T12:00:01Z"}`
	)
	both := clitest.ExportLine(1) + clitest.ExportLine(2)
	future := record.At(time.Date(2000, 1, 2, 0, 0, 0, 0, time.UTC)).String()
	ahead := `{"time":"2000-01-01T12:00:01Z","digest":"1","future":"` + future + `"}`
	for name, tt := range map[string]struct {
		replies     []reply
		asked, says string
		files       []string
	}{
		"a break": {[]reply{ok(cut), {200, clitest.BreakOff(clitest.ExportLine(1))}, ok(clitest.ExportLine(2)), ok("{}")},
			"/cut " + at + " " + at + "1" + note,
			noonBackup + ": 2 keys of one moment. Read back: whole.\n<nil>", []string{noonBackup}},
		"the history ends": {
			[]reply{ok(cut), {200, clitest.BreakOff(clitest.ExportLine(1))}, refuse(410, "gone"), ok(clitest.ExportLine(2)), ok("{}")},
			"/cut " + at + " " + at + "1 /export1" + note, "2 keys, not of one moment", []string{noonBackup}},
		"no history": {[]reply{ok(`{"time":"2000-01-01T12:00:01Z","no_history":true}`), ok(both), ok("{}")},
			"/cut /export" + note, "2 keys, not of one moment", []string{noonBackup}},
		"a node": {[]reply{refuse(404, "not_found"), ok(both), ok("{}")},
			"/cut /export" + note, "2 keys, not of one moment", []string{noonBackup}},
		"keys in the future": {[]reply{ok(ahead), ok(both), ok(`{"digest":"1"}`), ok("{}")},
			"/cut " + at + future + " /cut" + future + note, "2 keys of one moment", []string{noonBackup}},
		"keys in the future change": {[]reply{ok(ahead), ok(both), ok(`{"digest":"2"}`), ok("{}")},
			"/cut " + at + future + " /cut" + future + note, "2 keys, not of one moment", []string{noonBackup}},
		"no keys": {[]reply{ok(cut), ok("")}, "/cut " + at, "has no keys", []string{oldBackup}},
		"a key is hidden": {[]reply{ok(cut), {200, clitest.BreakOff(clitest.ExportLine(1))}, refuse(403, "forbidden")},
			"/cut " + at + " " + at + "1", "forbidden", []string{oldBackup}},
		"the note is refused": {[]reply{ok(cut), ok(both), refuse(403, "forbidden")}, "/cut " + at + note,
			"no older one was deleted", []string{oldBackup, noonBackup}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, asked := t.TempDir(), []string{}
			clitest.Hints(t)
			clitest.WriteFile(t, filepath.Join(dir, oldBackup), nil)
			out, _, err := clitest.Play(t, Backup, []string{"-keep-days", "7", dir},
				func(r *http.Request, body string) (int, io.Reader) {
					if r.Method == http.MethodHead {
						return 200, http.NoBody
					} else if r.Method == http.MethodGet && (strings.HasPrefix(r.URL.Path, "/kv/") || r.URL.Path == "/status") {
						return 404, strings.NewReader(`{"error":"not_found"}`)
					}
					query := r.URL.Query()
					asked = append(asked, r.URL.Path+query.Get("after")+query.Get("future")+body)
					next := tt.replies[len(asked)-1]
					return next.status, next.body
				})
			succeeds := !slices.Contains(tt.files, oldBackup)
			if said := out + fmt.Sprint(err); !strings.Contains(said, tt.says) || (err == nil) != succeeds {
				t.Errorf("backup says %q, want %q", said, tt.says)
			}
			if got := strings.Join(asked, " "); got != tt.asked {
				t.Errorf("backup asks for %s, want %s", got, tt.asked)
			}
			if got := filesIn(dir); !slices.Equal(got, tt.files) {
				t.Fatalf("the folder has %q, want %q", got, tt.files)
			}
			if succeeds && clitest.Zcat(t, filepath.Join(dir, noonBackup)) != both {
				t.Errorf("the backup has %q, want %q", clitest.Zcat(t, filepath.Join(dir, noonBackup)), both)
			}
		})
	}
}

// oneKey is a gateway without /cut that has one key, and counts the notes that it gets.
func oneKey(notes *int) clitest.Script {
	return func(r *http.Request, _ string) (int, io.Reader) {
		if r.Method == http.MethodPut {
			*notes++
		} else if r.URL.Path == "/cut" {
			return 404, strings.NewReader(`{"error":"not_found"}`)
		}
		return 200, strings.NewReader(clitest.ExportLine(1))
	}
}

func TestTwoBackupsOfOneSecond(t *testing.T) {
	dir, notes := t.TempDir(), 0
	clitest.Hints(t)
	for range 2 {
		if _, _, err := clitest.Play(t, Backup, []string{dir}, oneKey(&notes)); err != nil {
			t.Fatal(err)
		}
	}
	if got := filesIn(dir); !slices.Equal(got, []string{noonBackup, "ringkv-20000101T120002Z.jsonl.gz"}) {
		t.Errorf("the folder has %q", got)
	}
}

// A cluster was lost, and the new one has as many keys as the old one had.
func TestTheLastBackupOfAnEarlierClusterStays(t *testing.T) {
	dir := t.TempDir()
	clitest.Hints(t)
	const earlier = "ringkv-19990102T000000Z.jsonl.gz"
	backUp := func(gateway clitest.Script, ahead time.Duration, want ...string) {
		t.Helper()
		_, _, err := clitest.PlayOver(t, clitest.ClockedGateway{RoundTripper: gateway, Ahead: ahead}, Backup, "-keep-days", "7", dir)
		if got := filesIn(dir); err != nil || !slices.Equal(got, want) {
			t.Fatalf("the folder has %q (%v), want %q", got, err, want)
		}
	}
	const first = "ringkv-20000101T100001Z.jsonl.gz"
	backUp(rebuiltCluster(strings.Repeat("lost", 20)), -2*time.Hour, first)
	clitest.WriteFile(t, filepath.Join(dir, oldBackup), clitest.ReadFile(t, filepath.Join(dir, first)))
	if err := os.Rename(filepath.Join(dir, first), filepath.Join(dir, earlier)); err != nil {
		t.Fatal(err)
	}
	rebuilt := rebuiltCluster("new")
	if _, _, err := clitest.PlayOver(t, clitest.ClockedGateway{RoundTripper: rebuilt, Ahead: -time.Hour}, Backup,
		t.TempDir()); err != nil { // another place
		t.Fatal(err)
	}
	backUp(rebuilt, 0, earlier, noonBackup)
	backUp(rebuilt, time.Second, earlier, noonBackup, "ringkv-20000101T120002Z.jsonl.gz")
}

func TestABackupStartsOverIfAFolderMoves(t *testing.T) {
	dir, reads, exports := t.TempDir(), 0, 0
	clitest.Hints(t)
	_, _, err := clitest.Play(t, Backup, []string{dir}, func(r *http.Request, body string) (int, io.Reader) {
		if r.URL.Path == "/kv/"+record.FoldersKey {
			reads++
			return 200, strings.NewReader(fmt.Sprintf(`{"format":1,"folders":{"app/":{"turn":%d}}}`, min(reads, 2)))
		} else if r.URL.Path == "/export" {
			exports++
		}
		return oneKey(new(int))(r, body)
	})
	if err != nil || exports != 2 || len(filesIn(dir)) != 1 {
		t.Errorf("backup has made %q of %d exports (%v), want one file of the second", filesIn(dir), exports, err)
	}
}

func TestBackupGoesByTheGatewaysClock(t *testing.T) {
	out, _, err := clitest.PlayOver(t, clitest.ClockedGateway{RoundTripper: oneKey(new(int)), Ahead: time.Hour}, Backup, t.TempDir())
	if err != nil || !strings.HasPrefix(out, "ringkv-20000101T130001Z") {
		t.Errorf("backup prints %q (%v)", out, err)
	}
}

// A cluster whose clocks are all a year ahead must not make every other backup look old.
func TestPruningGoesByTheEarlierClock(t *testing.T) {
	const yesterday = "ringkv-19991231T120000Z.jsonl.gz"
	dir := t.TempDir()
	clitest.Hints(t)
	clitest.WriteFile(t, filepath.Join(dir, oldBackup), nil)
	clitest.WriteFile(t, filepath.Join(dir, yesterday), nil)
	gateway := clitest.ClockedGateway{RoundTripper: oneKey(new(int)), Ahead: 366 * 24 * time.Hour}
	if _, _, err := clitest.PlayOver(t, gateway, Backup, "-keep-days", "7", dir); err != nil {
		t.Fatal(err)
	}
	if got := filesIn(dir); !slices.Equal(got, []string{yesterday, "ringkv-20010101T120001Z.jsonl.gz"}) {
		t.Errorf("the folder has %q", got)
	}
}

// A cluster was lost, and the new one has a single key when the timer fires.
func TestTheLastGoodBackupStays(t *testing.T) {
	const good, tomorrow = "ringkv-19990102T000000Z.jsonl.gz", "ringkv-20990101T000000Z.jsonl.gz"
	dir, s := t.TempDir(), clitest.NewSession(t)
	for _, name := range []string{oldBackup, good} {
		clitest.WriteFile(t, filepath.Join(dir, name), make([]byte, 3000))
	}
	for range 2 {
		if _, _, err := clitest.Play(t, Backup, []string{"-keep-days", "7", dir}, oneKey(new(int))); err != nil {
			t.Fatal(err)
		}
		if said := s.Said(); !strings.Contains(said, "keeping "+good) {
			t.Errorf("backup says %q", said)
		}
	}
	got := filesIn(dir)
	if len(got) != 3 || got[0] != good {
		t.Fatalf("the folder has %q, want the last good backup and two new ones", got)
	}
	s.Expect(0, got[2]+": 1 key. Checked: whole.\n", "less than half as large as "+good, "restore", "-check", dir)
	clitest.WriteFile(t, filepath.Join(dir, tomorrow), clitest.ReadFile(t, filepath.Join(dir, got[2])))
	s.Expect(0, tomorrow+": 1 key. Checked: whole.\n", got[2]+" may be newer", "restore", "-check", dir)
}

func TestNoErrorRepeatsAPrivateKey(t *testing.T) {
	file := string(clitest.ReadFile(t, "../testdata/backups/identity.txt"))
	for _, args := range [][]string{{"-identity", file, "place"}, {"-identity=" + file, "place"}, {"-check", file},
		{"-identity=" + base64.StdEncoding.EncodeToString([]byte(file)), "place"},
		append([]string{"place", "-identity"}, strings.Fields(file)...)} {
		status, out, errs := clitest.Run(t, append([]string{"restore"}, args...)...)
		if status != 2 || strings.Contains(out+errs, "AGE-SECRET") || !strings.Contains(errs, "name of its file") {
			t.Errorf("restore %.12q ends with %d, and prints %q", args, status, out+errs)
		}
	}
}

func TestNoErrorRepeatsAPasswordOrAToken(t *testing.T) {
	clitest.Serial(t)
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
		const secret = "4a1b2c3d-0000-4000-8000-00000000beef"
		t.Setenv("CONSUL_CLIENT_CERT", "cert.pem")
		t.Setenv("CONSUL_CLIENT_KEY", "-----BEGIN PRIVATE KEY-----"+secret)
		for _, tt := range []struct{ args, tokenFile, says string }{
			{"get -gateway https://127.0.0.1:1 a", "", "name its file"},
			{"get -gateway http://u:%zz" + secret + "@127.0.0.1:1 a", "", "Percent-encode"},
			{"put a @" + secret, "", "no such file"},
			{"import AGE-SECRET-KEY-1" + secret, "", "has a private key"},
			{"get a", secret, "set CONSUL_HTTP_TOKEN instead"},
		} {
			t.Setenv("CONSUL_HTTP_TOKEN_FILE", tt.tokenFile)
			if _, _, errs := c.Ringkv(strings.Fields(tt.args)...); strings.Contains(errs, secret) || !strings.Contains(errs, tt.says) {
				t.Errorf("%s says %q", tt.args, errs)
			}
		}
	})
}

func TestRestoreOfARenamedCopyInS3(t *testing.T) {
	s3 := s3mem.New()
	if err := s3.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	var mayNotList atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if mayNotList.Load() && r.URL.Query().Has("prefix") {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		} else {
			gofakes3.New(s3).Server().ServeHTTP(w, r)
		}
	}))
	defer service.Close()
	for name, value := range map[string]string{"ENDPOINT_URL": service.URL, "ENDPOINT_URL_S3": service.URL,
		"REGION": "us-east-1", "ACCESS_KEY_ID": "made-up\n", "SECRET_ACCESS_KEY": "made-up", "SESSION_TOKEN": ""} {
		t.Setenv("AWS_"+name, value)
	}
	const dir = "../testdata/backups/encrypted/"
	file := clitest.ReadFile(t, dir+filesIn(dir)[0])
	clitest.SendBy(t, service.Client(), "PUT", service.URL+"/backups/prod/before-upgrade", "application/octet-stream", file)
	other, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	newKey, s := filepath.Join(t.TempDir(), "new.txt"), clitest.NewSession(t)
	clitest.WriteFile(t, newKey, []byte(other.String()))
	for _, says := range []string{"list-object-versions", "s3:ListBucket"} {
		s.Expect(0, "before-upgrade: 7 keys. Checked: whole.\n", "", "restore", "-check", "-identity",
			"../testdata/backups/identity.txt", "-identity", newKey, "s3://backups/prod/before-upgrade")
		s.Expect(1, "", says, "restore", "-check", "s3://backups/prod")
		mayNotList.Store(true)
	}
}

func TestAKilledBackupLeavesNothing(t *testing.T) {
	exporting := make(chan struct{})
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cut" {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"time":"2000-01-01T12:00:01Z"}`)
		} else if w.Header().Set("Content-Type", "application/x-ndjson"); strings.HasSuffix(r.URL.Path, "/export") {
			for i := range 100_000 { // more than the connection buffers
				fmt.Fprintf(w, "{\"key\":\"%0100d\",\"value\":\"\"}\n", i)
			}
			close(exporting)
			<-r.Context().Done()
		}
	}))
	defer gateway.Close()
	dir, temp := t.TempDir(), t.TempDir()
	clitest.WriteFile(t, filepath.Join(dir, oldBackup), nil)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	backup := exec.CommandContext(t.Context(), self, "backup", "-gateway", gateway.URL, "-keep-days=1", dir)
	backup.Args[0], backup.Env = "ringkv", []string{"TMPDIR=" + temp} // see clitest.Main
	if err := backup.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- backup.Wait() }()
	select {
	case err := <-ended:
		t.Fatalf("the backup has ended by itself: %v", err)
	case <-exporting:
		_ = backup.Process.Kill()
		<-ended
	}
	if got := append(filesIn(dir), filesIn(temp)...); !slices.Equal(got, []string{oldBackup}) {
		t.Errorf("after the kill, there are the files %q", got)
	}
}

// The files in testdata/backups were written by 0.4. Never replace them: every later version restores them.
func TestRestoreOfAReleasedBackup(t *testing.T) {
	const (
		plain     = "../testdata/backups/plain"
		encrypted = "../testdata/backups/encrypted"
		identity  = "../testdata/backups/identity.txt" // protects nothing else
		all       = "6 keys stored, 0 left alone since they were there, 1 expired\n"
	)
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
		name := filesIn(plain)[0]
		clitest.SetGateway(t, "no address")
		c.ExpectExactly(0, name+": 7 keys. Checked: whole.\n", "", "restore", "-check", plain)
		clitest.SetGateway(t, c.Addr)
		wantAll := func() {
			t.Helper()
			_, lines, _ := c.Ringkv("export")
			var got []string
			for line := range strings.Lines(lines) {
				line, _, _ = strings.Cut(line, `,"version"`)
				got = append(got, line)
			}
			if want := []string{
				`{"key":"app","value":"not a folder"`,
				`{"key":"app/binary","value_base64":"AP8="`,
				`{"key":"app/flags","value":"v","flags":18446744073709551615`,
				`{"key":"app/typed","value":"{}","type":"application/json"`,
				`{"key":"apple//é","value":""`,
				`{"key":"ttl","value":"v","expires":4102444800`,
			}; !slices.Equal(got, want) {
				t.Errorf("restored %q, want %q", got, want)
			}
			c.Send("DELETE", "/v1/kv/?recurse", "", nil)
		}
		c.ExpectExactly(0, all, "", "restore", plain)
		wantAll()
		c.ExpectExactly(0, all, "", "restore", "-identity", identity, encrypted)
		wantAll()
		clitest.PipeIn(t, clitest.Zcat(t, plain+"/"+name))
		c.ExpectExactly(0, all, "", "import")
		wantAll()

		dir, newest := t.TempDir(), "ringkv-20990101T000000Z.jsonl.gz"
		whole := clitest.ReadFile(t, plain+"/"+name)
		clitest.WriteFile(t, filepath.Join(dir, name), whole)
		clitest.WriteFile(t, filepath.Join(dir, newest), whole[:len(whole)-1]) // all keys are there
		c.ExpectExactly(1, "", "nothing was stored: "+newest+" in "+dir+" is corrupt", "restore", dir)
		c.ExpectExactly(1, "", newest, "restore", "-check", dir)
		c.ExpectExactly(1, "", "-identity", "restore", encrypted)
		c.ExpectExactly(1, "", "there is no backup", "restore", t.TempDir())
		c.ExpectExactly(1, "", "add a slash", "restore", "-only", "apple", plain)
		c.ExpectExactly(2, "", "name one key", "restore", "-only", "", plain)
		c.ExpectExactly(2, "", "no public key", "backup", "-encrypt-to", "", dir)
		c.ExpectExactly(2, "", "number of days", "backup", "-keep-days", "0", dir)
		if left := c.Entries(); len(left) > 0 {
			t.Errorf("failed restores have stored %v", left)
		}

		c.Put("/kv/app/flags", "", []byte("newer"))
		c.ExpectExactly(1, "2 keys stored, 1 left alone since they were there, 0 expired\n", "again with -replace",
			"restore", "-only", "app/", filepath.Join(dir, name))
		c.ExpectExactly(0, "newer", "", "get", "app/flags")
		c.ExpectExactly(0, "1 keys stored, 0 left alone since they were there, 0 expired\n", "",
			"restore", "-only", "app/flags", "-replace", plain)
		c.ExpectExactly(0, "v", "", "get", "app/flags")
		c.ExpectExactly(0, "app/binary\napp/flags\napp/typed\n", "", "ls", "-r")
	})
}

// expectStatusFollowsBackups checks that each status shows the backup that was recorded just before it, although the
// rest of the status is cached.
func expectStatusFollowsBackups(t *testing.T, c clitest.Cluster) {
	t.Helper()
	for keys := 101; keys <= 105; keys++ {
		c.Put("/kv/.ringkv/backup", "", fmt.Appendf(nil, `{"time":%q,"keys":%d}`, time.Now().Format(time.RFC3339), keys))
		if _, out, _ := c.Ringkv("status"); !strings.Contains(out, fmt.Sprintf("ago, %d keys.", keys)) {
			t.Errorf("after a backup of %d keys, the status is:\n%s", keys, out)
		}
	}
}

func TestNoFolderMovesWithoutConsul(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		if status, _, errs := c.Ringkv("adopt", "-yes", "app/"); status != 1 || !strings.Contains(errs, "without Consul") {
			t.Errorf("adopt in a cluster with -nodes: status %d, %s", status, errs)
		}
	})
}

func TestBackupsOfACluster(t *testing.T) {
	clitest.Serial(t)
	s3 := s3mem.New()
	if err := s3.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"REGION": "us-east-1",
		"ACCESS_KEY_ID": "made-up", "SECRET_ACCESS_KEY": "made-up", "SESSION_TOKEN": ""} {
		t.Setenv("AWS_"+name, value)
	}
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		t.Setenv("AWS_ENDPOINT_URL", "http://"+c.Serve(t, "s1", gofakes3.New(s3).Server()))
		time.Sleep(10 * time.Second) // a node's history begins a few seconds after its start
		run := func(want string, args ...string) string {
			t.Helper()
			status, out, errs := c.Ringkv(args...)
			if status != 0 || !strings.Contains(out, want) {
				t.Fatalf("ringkv %q: status %d, %s%s, want %q", args, status, out, errs, want)
			}
			return out
		}
		var filler strings.Builder // puts the first and the last key on different pages
		for i := range 2500 {
			fmt.Fprintf(&filler, "{\"key\":\"between/%0100d\",\"value\":\"-\"}\n", i)
		}
		clitest.PipeIn(t, filler.String())
		run("2500 keys stored", "import")

		// A client writes a number to the first key, and then to the last. So at any moment, the last key has
		// the same number or the one before.
		ctx, stop := context.WithCancel(t.Context())
		var acknowledged atomic.Int64
		var client sync.WaitGroup
		defer client.Wait()
		defer stop()
		client.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				for _, key := range []string{"a", "z"} {
					if r := c.Client.Put(t.Context(), c.Addr, key, fmt.Sprint(n)); r.Status != http.StatusOK {
						t.Errorf("put %s: %v", key, r)
						return
					}
				}
				acknowledged.Store(n)
			}
		})
		time.Sleep(100 * time.Millisecond)
		if acknowledged.Load() == 0 {
			t.Fatal("no write is acknowledged")
		}
		dir := t.TempDir()
		for round := range 3 {
			if round == 2 {
				c.Kill(t, "n1")
			}
			before, numbers := acknowledged.Load(), map[string]int64{}
			name, _, _ := strings.Cut(run(": 2502 keys of one moment.", "backup", dir), ":")
			for line := range strings.Lines(clitest.Zcat(t, filepath.Join(dir, name))) {
				rec, _ := keyfile.ParseLine([]byte(line))
				numbers[rec.Key], _ = strconv.ParseInt(string(rec.Value), 10, 64)
			}
			if first, last := numbers["a"], numbers["z"]; last > first || last < first-1 || last < before {
				t.Errorf("%s has the first key at %d and the last at %d; %d was acknowledged before it",
					name, first, last, before)
			}
			run(`"name":"`+name+`","keys":2502,`, "get", ".ringkv/backup")
		}
		stop()
		client.Wait()

		expectStatusFollowsBackups(t, c)

		// All that a value has comes back from S3, encrypted.
		c.Put("/kv/app/typed?ttl=5h", "text/plain", []byte("\xff\u202e"))
		c.Put("/v1/kv/app/flags?flags=7", "", bytes.Repeat([]byte("large"), 100_000))
		c.Put("/v1/kv/app/empty", "", nil)
		want := c.Entries()
		identity := "../testdata/backups/identity.txt"
		_, public, _ := strings.Cut(string(clitest.ReadFile(t, identity)), "# public key: ")
		run(".age: 2505 keys of one moment", "backup", "-encrypt-to", strings.Fields(public)[0], "s3://backups/a")
		c.Send("DELETE", "/v1/kv/app/?recurse", "", nil)
		run("3 keys stored", "restore", "-only", "app/", "-identity", identity, "s3://backups/a")
		if got := c.Entries(); !reflect.DeepEqual(got[1:4], want[1:4]) {
			t.Errorf("restored %.50v, want %.50v", got[1:4], want[1:4])
		}

		restored := pause(2 * time.Second)
		run("", "rm", "app/empty")
		run(".age: 2504 keys", "backup", "-encrypt-to", strings.Fields(public)[0], "s3://backups/a")
		run("delete\t0\tapp/empty", "log", "-from", "s3://backups/a", "-identity", identity, "-since", restored)
		run("1 keys stored", "restore", "-at", restored, "-only", "app/", "-identity", identity, "s3://backups/a")
	})
}
