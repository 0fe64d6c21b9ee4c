//go:build unix

package readcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/protocol/record"
)

func TestGetPutLsRm(t *testing.T) {
	clitest.Serial(t)
	run := func(name string, test func(t *testing.T, c clitest.Cluster)) {
		t.Run(name, func(t *testing.T) { clitest.WithCluster(t, clitest.InMemory, test) })
	}

	run("any key is exactly that key", func(t *testing.T, c clitest.Cluster) {
		gateway := "the gateway http://" + c.Addr
		for _, key := range []string{"a b", "100%", "a%20b", "%2F", "%2e%2e", "a?raw", "a#b", "a+b", "a/",
			"a//b", " a", "a ", ".env", "a/.b", "é", `"\`, "a\u00a0b", "-x", "@a", "a;b=c&d"} {
			c.ExpectExactly(0, "", gateway, "put", "--", key, "v "+key)
			if all := c.Entries(); len(all) != 1 || all[0].Key != key {
				t.Errorf("put %q stores %v", key, all)
			}
			c.ExpectExactly(0, "v "+key, "", "get", "--", key)
			c.ExpectExactly(0, key+"\n", "", "ls", "--", key)
			c.ExpectExactly(0, "", gateway, "rm", "--", key)
			c.ExpectExactly(1, "", "there is no key", "get", "--", key)
			c.ExpectExactly(1, "", "there is no key", "rm", "--", key)
		}
		c.ExpectExactly(1, "", `"." or ".."`, "put", "a/../b", "v")
		c.ExpectExactly(1, "", "1024 bytes", "put", strings.Repeat("k", 1025), "v")
		c.ExpectExactly(2, "", "KEY is empty", "rm", "")
		c.ExpectExactly(0, "", "there are no keys", "ls")
	})

	run("any key that can be stored can be read and deleted", func(t *testing.T, c clitest.Cluster) {
		for _, key := range []string{"app/host\r", "a\tb", "o/./b", "../a", ".", "a//b", "a ", "cafe\u0301"} {
			line := keyfile.AppendLine(nil, record.Record{Key: key, Value: []byte("v")})
			clitest.PipeIn(t, string(line))
			c.ExpectExactly(0, "1 keys stored, 0 left alone since they were there, 0 expired\n",
				fmt.Sprintf("the key %+q", key), "import")
			c.ExpectExactly(0, "v", "", "get", key)
			c.ExpectExactly(0, "", "deleted", "rm", key)
			c.ExpectExactly(1, "", "there is no key", "get", key)
		}
	})

	run("a name that Consul's clients can't use", func(t *testing.T, c clitest.Cluster) {
		c.ExpectExactly(0, "", `can't name the key "app//host": it has two slashes`, "put", "app//host", "v")
		c.ExpectExactly(0, "", `later refuse the key "app/host "`, "put", "app/host ", "v")
		c.ExpectExactly(0, "", `only looks like the key "caf\u00e9"`, "put", "cafe\u0301", "v")
		if _, _, errs := c.Ringkv("put", "app/café", "v"); strings.Contains(errs, "the key") {
			t.Error("an ordinary name gets a warning")
		}
	})

	run("import of a leading slash", func(t *testing.T, c clitest.Cluster) {
		clitest.PipeIn(t, `{"key":"/imported","value":""}`)
		c.ExpectExactly(0, "1 keys stored, 0 left alone since they were there, 0 expired\n", "it begins with a slash", "import")
		c.ExpectExactly(0, "", "deleted", "rm", "/imported")
	})
	run("a leading slash", func(t *testing.T, c clitest.Cluster) {
		c.ExpectExactly(0, "", "", "put", "app/a", "1")
		for _, args := range []string{"put /app/a 2", "get /app/a", "rm /app/a", "ls /app/"} {
			c.ExpectExactly(1, "", "Leave out the leading slash", strings.Fields(args)...)
		}
		c.ExpectExactly(0, "1", "", "get", "app/a")
		c.Put("/kv//app/a", "", []byte("other"))
		c.ExpectExactly(0, "", "", "put", "/app/a", "2")
		c.ExpectExactly(0, "2", "", "get", "/app/a")
		c.ExpectExactly(0, "/app/\n", "", "ls", "/")
		c.ExpectExactly(1, "", "add -r", "rm", "/app/")
		c.ExpectExactly(0, "", "", "rm", "/app/a")
		c.ExpectExactly(0, "1", "", "get", "app/a")
	})

	run("values", func(t *testing.T, c clitest.Cluster) {
		t.Chdir(t.TempDir())
		binary := strings.Repeat("\x00\xff\x1b<html>\r\n", 20_000)
		for name, text := range map[string]string{"binary": binary, "empty": "",
			"large": strings.Repeat("x", 8<<20+1)} {
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, tt := range []struct{ args, stdin, want string }{
			{args: "k|", want: ""}, {args: "k|two words\n", want: "two words\n"},
			{args: "k|@binary", want: binary}, {args: "k|@empty", want: ""},
			{args: "k|-5", want: "-5"}, {args: "k|-ttl|1h|-1.5s", want: "-1.5s"},
			{args: "k|--|-ttl", want: "-ttl"}, {args: "--|k|--", want: "--"},
			{args: "--|k|-h|-ttl=1h", want: "-h"}, {args: "k|v|--ttl|7d", want: "v"},
			{args: "k|-", stdin: binary, want: binary}, {args: "k|-", want: ""},
			{args: "k", stdin: "@text", want: "@text"},
		} {
			clitest.PipeIn(t, tt.stdin)
			c.ExpectExactly(0, "", fmt.Sprint("stored ", len(tt.want), " byte"),
				append([]string{"put"}, strings.Split(tt.args, "|")...)...)
			c.ExpectExactly(0, tt.want, "", "get", "k")
			if expires := c.Entries()[0].ExpireTime != ""; expires != (tt.want == "-1.5s" ||
				tt.want == "-h" || tt.want == "v") {
				t.Errorf("put %s: has a TTL is %v", tt.args, expires)
			}
		}
		clitest.PipeIn(t, "")
		c.ExpectExactly(1, "", "standard input is empty", "put", "k")
		c.ExpectExactly(1, "", "pipe it in", "put", "k", "@nothing")
		c.ExpectExactly(1, "", "is a directory", "put", "k", "@.")
		c.ExpectExactly(1, "", "-max-value", "put", "k", "@large")
		c.ExpectExactly(1, "", "too large", "put", "k", "@/dev/zero")
		c.ExpectExactly(1, "", "at least 10s", "put", "-ttl", "0", "k", "v")
		c.ExpectExactly(2, "", "with its unit", "put", "-ttl", "60", "k", "v")
		c.ExpectExactly(2, "", "write -- before it", "put", "k", "-Xmx1g")
		c.ExpectExactly(2, "", "write -- before it", "put", "k", "-----BEGIN KEY")
		c.ExpectExactly(2, "", "unexpected argument after VALUE", "put", "k", "two", "words")
		c.ExpectExactly(0, "@text", "", "get", "k")
	})

	run("folders", func(t *testing.T, c clitest.Cluster) {
		for _, key := range []string{"app/", "app/.env", "app/a", "app/db/host", "app/db/port", "apple",
			"b/\u202ex"} {
			c.ExpectExactly(0, "", "", "put", key, "")
		}
		c.ExpectExactly(0, "app/\napple\nb/\n", "", "ls")
		c.ExpectExactly(0, "app/\napple\n", "add the slash", "ls", "app")
		c.ExpectExactly(0, "app/\napp/.env\napp/a\napp/db/\n", "", "ls", "app/")
		c.ExpectExactly(0, "app/.env\n", "", "ls", "app/.")
		c.ExpectExactly(0, "app/db/host\napp/db/port\n", "", "ls", "app/d", "-r")
		c.ExpectExactly(0, `"b/\u202ex"`+"\n", "", "ls", "b/")
		c.ExpectExactly(1, "", `no key that begins with "ap/". To see which names exist, run ringkv ls`+"\n", "ls", "ap/")
		c.ExpectExactly(1, "", "run ringkv ls app/\n", "ls", "app/bd/")
		c.ExpectExactly(1, "", "run ringkv ls app/db/\n", "ls", "app/db/hots")
		c.ExpectExactly(1, "", "ringkv ls app/db/", "get", "app/db")
		for _, name := range []string{"app", "app/"} {
			c.ExpectExactly(1, "", "add -r", "rm", name)
		}
		gateway, _ := client.New(clitest.ProgramOf(t).Console, c.Addr, "")
		var names []string
		l := client.Lister{Gateway: gateway, Prefix: "app/", PageSize: 1}
		err := client.ForEach(l.All(machine.With(t.Context(), c.Machine())),
			func(name string) error { names = append(names, name); return nil })
		if want := []string{"app/", "app/.env", "app/a", "app/db/"}; !slices.Equal(names, want) {
			t.Errorf("page by page, app/ has %q (%v), want %q", names, err, want)
		}
		c.ExpectExactly(0, "", "", "put", "empty/", "")
		c.ExpectExactly(0, "", "deleted empty/", "rm", "empty/")
		// A suggested command can be pasted into a shell.
		c.ExpectExactly(0, "", "", "put", "my $HOME/a", "")
		c.ExpectExactly(1, "", "run ringkv ls 'my $HOME/'\n", "ls", "my $HOME/b")
		c.ExpectExactly(1, "", "ringkv ls 'my $HOME/' lists", "get", "my $HOME")
		c.ExpectExactly(0, "", "", "rm", "my $HOME/a")
		c.ExpectExactly(0, "", "", "put", "--", "-d/a", "")
		c.ExpectExactly(1, "", "run ringkv ls -- -d/\n", "ls", "--", "-d/b")
		c.ExpectExactly(1, "", "ringkv ls -- -d/ lists", "get", "--", "-d")
		c.ExpectExactly(0, "-d/a\n", "", "ls", "--", "-d/")
		c.ExpectExactly(0, "", "", "rm", "--", "-d/a")
	})

	run("between the client and the gateway", func(t *testing.T, c clitest.Cluster) {
		forward, port := c.Proxy(), 8000
		// through returns the address of a proxy that lets handle answer the writes.
		through := func(handle http.HandlerFunc) string {
			port++
			return "-gateway=" + c.Listen(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == "PUT" || r.Method == "DELETE" {
					handle(w, r)
				} else {
					forward.ServeHTTP(w, r)
				}
			}))
		}
		var writes atomic.Int32
		lossy := through(func(_ http.ResponseWriter, r *http.Request) {
			writes.Add(1)
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		})
		c.ExpectExactly(1, "", "the outcome is unknown", "put", lossy, "k", "v")
		c.ExpectExactly(1, "", "redirects to http://"+c.Addr, "put", "k", "w",
			through(func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, "http://"+c.Addr+r.URL.Path, http.StatusMovedPermanently)
			}))
		c.ExpectExactly(0, "v", "", "get", "k")
		c.ExpectExactly(1, "", "the outcome is unknown", "rm", lossy, "k")
		if writes.Load() != 2 {
			t.Errorf("two writes with an unknown outcome were sent %d times", writes.Load())
		}
		for answer, says := range map[string]string{
			"500 n1 is down; a write may have happened (outcome_unknown)": "the outcome is unknown",
			"500 the Consul agent doesn't answer":                         "the outcome is unknown",
			"502 Bad Gateway":                                             "the outcome is unknown",
			"403 Permission denied":                                       ": Permission denied. Set",
		} {
			c.ExpectExactly(1, "", says, "put", "k", "v", through(func(w http.ResponseWriter, _ *http.Request) {
				var status int
				_, _ = fmt.Sscan(answer, &status)
				http.Error(w, answer[4:], status)
			}))
		}
		c.ExpectExactly(1, "", "the outcome is unknown", "put", "k", "v", through(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Ringkv-Outcome", "unknown")
			http.Error(w, "other words (internal)", http.StatusInternalServerError)
		}))
	})
}

// A Consul agent has the same API for keys, so the commands would succeed there.
func TestAConsulAgentIsNoGateway(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc(client.ConsulKV, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the agent gets %s %s", r.Method, r.URL)
	})
	agent := httptest.NewServer(mux)
	defer agent.Close()
	clitest.SetGateway(t, agent.URL)
	for _, args := range []string{"get k", "put k v", "ls", "rm k"} {
		clitest.NewSession(t).Expect(1, "", "perhaps a Consul agent", strings.Fields(args)...)
	}
}

func TestAWriteWithoutEffectIsRetried(t *testing.T) {
	clitest.Hints(t)
	for path, refusal := range map[string]string{
		"/v1/kv/a": "too much is waiting (overloaded)",
		"/kv/a//b": `{"error":"overloaded","outcome":"none","retryable":true}`,
	} {
		sent := 0
		gateway := clitest.HandlerTransport(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); r.Method != "PUT" {
				return
			} else if sent++; sent == 1 {
				w.Header().Set("Ringkv-Outcome", "none")
				w.Header().Set("Ringkv-Retryable", "true")
				http.Error(w, refusal, 500)
			} else if r.URL.Path == path && string(body) == "v" {
				w.Header().Set("Content-Type", "application/json")
				_, _ = io.WriteString(w, "true")
			}
		})
		_, key, _ := strings.Cut(path, "/kv/")
		if _, _, err := clitest.PlayOver(t, gateway, changecmd.Put, key, "v"); err != nil || sent != 2 {
			t.Errorf("put %s: %v after %d attempts, want success after 2", key, err, sent)
		}
	}
}

func TestAListThatBreaksOff(t *testing.T) {
	clitest.Hints(t)
	for _, tt := range []struct {
		answers  []string // the last is repeated
		out, err string
	}{
		{answers: []string{`["a","b","c`, `["a","b","c"]`}, out: "a\nb\nc\n"},
		{answers: []string{`["a","b"`}, out: "a\nb\n", err: "the list is incomplete after 2 names"},
		{answers: []string{``}, err: "breaks off"},
		{answers: []string{`{}`}, err: "no list of names"},
	} {
		out, _, err := clitest.Play(t, Ls, nil, func(r *http.Request, _ string) (int, io.Reader) {
			answer := tt.answers[0]
			if r.URL.Path == client.ConsulKV && len(tt.answers) > 1 {
				tt.answers = tt.answers[1:]
			}
			return 200, strings.NewReader(answer)
		})
		if out != tt.out || (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
			t.Errorf("%q: prints %q (%v), want %q (%s)", tt.answers, out, err, tt.out, tt.err)
		}
	}
}

// The list has no end, so only a client that prints names as they arrive ever writes.
func TestLsStreams(t *testing.T) {
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, err := io.WriteString(w, "[")
		for i := 0; err == nil && r.URL.Path == client.ConsulKV; i++ {
			_, err = fmt.Fprintf(w, `"%09d",`, i)
		}
	}))
	defer gateway.Close()
	c, _ := client.New(clitest.ProgramOf(t).Console, gateway.URL, "")
	reader, closed := io.Pipe()
	_ = reader.Close()
	if err := listNames(t.Context(), cli.Call{Console: c.Console, Gateway: c, Out: closed}, true); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("ls into a closed pipe: %v", err)
	}
}

func TestAnEmptyListMayBeFiltered(t *testing.T) {
	_, _, err := clitest.Play(t, Ls, nil, func(r *http.Request, _ string) (int, io.Reader) {
		if r.URL.Path == "/export" {
			return 403, strings.NewReader(`{"error":"forbidden"}`)
		}
		return 200, strings.NewReader("[]")
	})
	if err == nil || !strings.Contains(err.Error(), "CONSUL_HTTP_TOKEN") {
		t.Errorf("ls without the right to read: %v", err)
	}
}

func TestPutEndsWhileItWaitsForItsValue(t *testing.T) {
	never, _ := io.Pipe()
	defer never.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	in, stop := input.Interruptible(ctx, never)
	defer stop()
	interrupt()
	if _, err := io.ReadAll(in); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted read ends with %v", err)
	}
}
