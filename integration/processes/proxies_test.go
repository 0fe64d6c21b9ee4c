//go:build integration && linux

package processes

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/browser"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The configurations have the addresses of the manual, which reverseProxy.start replaces.
const (
	shortestNginx   = "server { listen 8080; location / { proxy_pass http://127.0.0.1:8001; } }\n"
	shortestHAProxy = "listen ringkv\n bind :8080\n mode http\n server g1 127.0.0.1:8001\n"
)

// A reverseProxy is Debian's nginx or HAProxy with a configuration.
type reverseProxy struct {
	name, program, config string
	ofManual              bool
}

func proxyOfManual(t *testing.T, program string) reverseProxy {
	block := regexp.MustCompile("(?s)```" + program + "\n(.*?)```").FindSubmatch(read(t, "../../deploy/docs/proxies.md"))
	if block == nil {
		t.Fatalf("the manual has no configuration of %s", program)
	}
	return reverseProxy{program + "-manual", program, string(block[1]), true}
}

// start runs the proxy in front of a gateway until the test ends, and returns its address.
func (p reverseProxy) start(t *testing.T, gateway string) (string, *subprocess.Process) {
	t.Helper()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr, dir := subprocess.Loopback(ports[0]), t.TempDir()
	config := strings.NewReplacer("listen 8080", "listen "+addr, "bind :8080", "bind "+addr,
		"127.0.0.1:8001", gateway, "10.0.0.2:8001", gateway).Replace(p.config)
	file := filepath.Join(dir, "config")
	args := []string{"-db", "-f", file}
	if p.program == "nginx" {
		for _, module := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
			config += fmt.Sprintf("%s_temp_path %[1]s;\n", module)
		}
		// Debian's nginx.conf has gzip on.
		config = "daemon off; master_process off; pid pid; events {}\nhttp { access_log off; gzip on;\n" + config + "}\n"
		args = []string{"-p", dir, "-e", "stderr", "-c", file}
	}
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	running, err := subprocess.Start(subprocess.Command{Name: p.name, Path: p.program, Args: args, Log: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := running.Kill(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", p.name, running.Tail(2<<10))
		}
	})
	load.Eventually(t, patience, p.name+" serves", func() error {
		return subprocess.Ask(t.Context(), "GET", "http://"+addr+"/livez", "", nil)
	})
	return addr, running
}

// All commands and the page work through nginx and HAProxy, with the manual's configurations and with the shortest.
func TestBehindProxies(t *testing.T) {
	tier.Verify(t)
	tier.Need(t, tier.Installed("nginx", "nginx-light"), tier.Installed("haproxy", "haproxy"))
	t.Parallel()
	c := newGuarded(t, "loopback", Options{GatewayEnv: []string{"RINGKV_FROM_CONSUL=old/"}})
	gateway := c.Address(t, "g1")
	nginx := reverseProxy{name: "nginx", program: "nginx", config: shortestNginx}
	proxies := []reverseProxy{nginx, proxyOfManual(t, "nginx"), proxyOfManual(t, "haproxy"),
		{name: "haproxy", program: "haproxy", config: shortestHAProxy},
		{name: "haproxy-gzip", program: "haproxy", config: shortestHAProxy + " compression algo gzip\n"}}
	addrs := map[string]string{}
	for _, p := range proxies {
		addrs[p.name], _ = p.start(t, gateway)
	}
	shellAt := func(t *testing.T, addr string) shell {
		return shell{T: t, c: c}.with("RINGKV_GATEWAY="+addr, "CONSUL_HTTP_TOKEN="+consultest.Root)
	}
	// together doesn't use t.Parallel, which would wait for the turn of other tests.
	together := func(name string, test func(t *testing.T, p reverseProxy)) {
		var all sync.WaitGroup
		for _, p := range proxies {
			all.Go(func() { t.Run(name+"/"+p.name, func(t *testing.T) { test(t, p) }) })
		}
		all.Wait()
	}

	t.Run("health checks", func(t *testing.T) { c.passesConsulsChecks(t) })
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	cutting := cutAfterOneLine(t, gateway)
	var browsing sync.WaitGroup
	browsing.Go(func() {
		t.Run("the page", func(t *testing.T) {
			cut, _ := nginx.start(t, cutting)
			c.usePageThrough(t, addrs["nginx"], cut)
		})
	})
	together("commands", func(t *testing.T, p reverseProxy) { shellAt(t, addrs[p.name]).runAllCommands(p.name) })
	t.Run("a move", func(t *testing.T) {
		s := shellAt(t, addrs["nginx"])
		s.run(0, "is in ringkv", "ringkv put old/a 1 && ringkv adopt -yes old/")
		s.run(0, "is in Consul", "ringkv release -yes old/")
	})
	t.Run("large requests", func(t *testing.T) { shellAt(t, addrs["nginx"]).sendLargeRequests(addrs["nginx-manual"]) })
	together("other clients", func(t *testing.T, p reverseProxy) {
		addr, root := addrs[p.name], "X-Consul-Token: "+consultest.Root
		if p.name == "nginx" {
			c.expect(t, addr, question{root, "GET /export", 505}, question{root, "GET /watch/a/?once", 505})
			return
		}
		// Unlike ringkv, this client accepts gzip.
		resp, err := http.Get("http://" + addr + "/watch/" + p.name + "/?once&token=" + consultest.Root)
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK || resp.Uncompressed {
			t.Errorf("a stream: %+v, %v, want one that the proxy hasn't compressed", resp, err)
		}
		if p.ofManual {
			for _, request := range []string{"GET /kv/k", "PUT /kv/k", "GET /v1/kv/k", "GET /export", "GET /log/k",
				"GET /watch/a/?once", "GET /v1/agent/members", "GET /v1/catalog/nodes", "GET /debug/pprof/"} {
				c.expect(t, addr, question{"", request, 403})
			}
		}
	})
	together("a cut response", func(t *testing.T, p reverseProxy) {
		addr, _ := p.start(t, cutting)
		s := shellAt(t, addr)
		s.run(0, "breaks off", fmt.Sprintf("cmp <(ringkv export %s/) <(ringkv export -gateway %s %[1]s/)", p.name, gateway))
		s.run(1, "breaks off", "ringkv log "+p.name+"/a")
	})
	browsing.Wait()
	c.Kill(t, "g1")
	together("a stopped gateway", func(t *testing.T, p reverseProxy) {
		shellAt(t, addrs[p.name]).run(1, `the proxy at \S+ responds with "50[23] .*can't reach a gateway`, "ringkv get a")
	})
}

// runAllCommands runs each command that talks to a gateway, except for moves, on the keys of a folder.
func (s shell) runAllCommands(folder string) {
	s = s.with("F="+folder, "D="+s.TempDir())
	for _, step := range [][2]string{
		{"ringkv put $F/a 1 && ringkv put $F/a two && ringkv put $F/empty '' && ringkv get $F/a", "two$"},
		{"ringkv put $F//odd%2F? odd && ringkv get -json $F//odd%2F?", `//odd%2F\?","value":"odd"`},
		{"ringkv ls -l $F/", "/empty"},
		{"ringkv get -r $F/", "/a:two"},
		{"ringkv grep tw $F/", "two"},
		{"ringkv du $F/", `\b3\b`},
		{"ringkv log $F/a", "(?s)put.*put"},
		{"ringkv cp -yes $F/a $F/b && ringkv mv -yes $F/b $F/c && ringkv edit $F/c && ringkv get $F/c", "new$"},
		{"ringkv export $F/ >$D/keys && ringkv backup $D/backups && wc -l <$D/keys", "\n4\n$"},
		{"date +%s.%N >$D/time; ringkv rm -yes -r $F/ && ringkv diff -since $(<$D/time) $F/", "/empty"},
		{"ringkv undo -yes -to $(<$D/time) $F/ && ringkv get $F/a", "two$"},
		{"ringkv rm $F/a && ringkv import $D/keys", "1 keys stored"},
		{"ringkv rm $F/a && ringkv restore -only $F/ $D/backups", "1 keys stored"},
		{"mkdir $D/files; echo 1 >$D/files/x; ringkv apply -yes $D/files $F/files/ && ringkv get $F/files/x", "1\n$"},
		// On a busy machine, a node may answer too late for one status.
		{"for i in {1..30}; do ringkv status && exit; sleep 1; done; exit 1", "three copies"},
		{"ringkv where $F/a && ringkv readers $F/a && ringkv top && ringkv folders", ""},
		// The second line arrives only if the proxy holds nothing back.
		{"coproc timeout 20 ringkv watch -json $F/files/; grep -qm1 cursor <&$COPROC && ringkv put $F/files/y late && " +
			"grep -m1 late <&$COPROC; found=$?; kill $COPROC_PID; exit $found", `"value":"late"`},
	} {
		s.run(0, step[1], step[0])
	}
}

// sendLargeRequests needs a shell whose proxy takes 1 MiB. The proxy at roomy takes more.
func (s shell) sendLargeRequests(roomy string) {
	const refusal = `the proxy at \S+ responds with "413 .*client_max_body_size`
	s = s.with("D=" + s.TempDir())
	s.run(0, "", "mkdir $D/files; for i in {1..12}; do head -c 100000 /dev/urandom >$D/files/$i; done")
	s.run(1, "(?s)"+refusal+".*-key-by-key", "ringkv apply -yes $D/files large/")
	s.expectKeys("large/", "")
	s.run(0, "", "ringkv apply -yes -key-by-key $D/files large/")
	s.run(0, "12 keys stored", "ringkv export large/ >$D/keys && ringkv import -replace $D/keys")
	s.run(0, "12 keys stored", "ringkv backup $D/backups && ringkv rm -r -yes large/ && ringkv restore -replace -only large/ $D/backups")
	s.run(1, refusal, "head -c 2000000 /dev/urandom >$D/value; ringkv put large/one @$D/value")
	s.run(0, "", "ringkv put -gateway "+roomy+" large/one @$D/value && ringkv get large/one | cmp - $D/value")
	s.run(1, refusal, "ringkv export large/one | ringkv import -replace")
}

// passesConsulsChecks has HAProxy check a gateway that is ready, and asks one that isn't.
func (c *Cluster) passesConsulsChecks(t *testing.T) {
	for _, check := range []string{"", "GET /v1/status/leader"} {
		_, running := reverseProxy{name: "haproxy", program: "haproxy", config: strings.TrimSpace(shortestHAProxy) +
			" check\n log stdout daemon\n option log-health-checks\n option httpchk " + check + "\n"}.start(t, c.Address(t, "g1"))
		awaitOutput(t, running, "Layer7 check passed")
	}
	if r := c.ask(t, c.Away(t, "g1"), "", "GET /v1/status/leader"); !strings.Contains(r.Text, c.Away(t, "g1")) {
		t.Errorf("a remote client gets %v, want the gateway's own address", r)
	}
	leader, err := c.Consul.Client.Status().Leader()
	if r := c.ask(t, c.Address(t, "g1"), "", "GET /v1/status/leader"); err != nil || !strings.Contains(r.Text, leader) {
		t.Errorf("a local client gets %v, want Consul's leader %s (%v)", r, leader, err)
	}
	c.Start(t, "g2", "RINGKV_SERVICE=without-nodes")
	defer c.Forget("g2")
	defer c.Kill(t, "g2")
	load.Eventually(t, patience, "g2 serves", func() error {
		return subprocess.Ask(t.Context(), "GET", "http://"+c.Address(t, "g2")+"/livez", "", nil)
	})
	c.expect(t, c.Away(t, "g2"), question{"", "OPTIONS /", 503}, question{"", "GET /v1/status/leader", 503})
}

// cutAfterOneLine returns the address of a gateway that hangs up after the first line of a log, or of an export from
// its start.
func cutAfterOneLine(t *testing.T, gateway string) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: gateway})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/log/") && (r.URL.Path != "/export" || r.URL.Query().Has("after")) {
			forward.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		forward.ServeHTTP(whole, r)
		maps.Copy(w.Header(), whole.Header())
		w.Header().Del("Content-Length")
		w.WriteHeader(whole.Code)
		_, _ = w.Write(bytes.SplitAfter(whole.Body.Bytes(), []byte("\n"))[0]) // the client's error shows a failure
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// usePageThrough opens the page through nginx with its defaults, and through one whose gateway cuts logs off.
func (c *Cluster) usePageThrough(t *testing.T, nginx, cutting string) {
	tier.Need(t, tier.Installed(browser.Program, browser.Program))
	b, err := browser.Start(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	open := func(addr, key string) *tab {
		tab := openTab(t, b, "http://"+addr+"/?key="+key)
		tab.await(`all('#folder').includes('without a token')`)
		tab.click("#secret")
		tab.typeText(consultest.Root)
		tab.press("Enter")
		return tab
	}
	c.put(t, "page/a", "1")
	open(cutting, "page/a").await(`all('#changes').includes('breaks off')`)

	tab := open(nginx, "page/a")
	tab.await(`all('#changes summary').includes('1 B')`)
	tab.click("#value .actions button")
	tab.typeText("2")
	tab.click(".review")
	tab.click(".save")
	tab.await(`all('#value pre') === '21'`)
	tab.click("#value .actions button")
	tab.await(`Boolean(Object.assign(document.querySelector('#value textarea'),
		{ style: 'display: none', value: 'v'.repeat(1100000) }))`) // its layout would take seconds
	tab.click(".review")
	tab.click(".save")
	tab.await(`all('#value').includes('Nothing was written: the proxy responds with HTTP 413')`)

	html := strings.Repeat("\xff", 4<<20) // nginx compresses this type, and drops its length
	c.client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/kv/page/html", &html, "Content-Type: text/html")
	open(nginx, "page/html").await(`all('#value').includes('4.0 MiB')`)
}
