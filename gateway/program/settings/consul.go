package settings

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/mtls"
	"ringkv/gateway/client"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// A Consul is a program's client of its Consul agent, configured by CONSUL_HTTP_ADDR and Consul's
// other variables. Unlike Consul's own client, it reloads the token, the CA and the client certificate, and
// records ACL denials. Keep Run and AvoidLeaderless going while the program runs. It is safe for concurrent use.
type Consul struct {
	*api.Client
	// Host is the agent's advertised address; empty if the agent didn't answer at start-up.
	Host string
	// Certificate is the client certificate in CONSUL_CLIENT_CERT; nil without one.
	Certificate *mtls.Certificate

	tls     *tls.Config // TLS settings that follow the files of Certificate and of the CA
	tlsName string      // the name or IP address that the agent's certificate must have

	name    *serverName // nil unless the address is a name that may have several servers
	servers *serverSet  // nil if name is

	machine   machine.Machine
	log       *slog.Logger
	single    bool // several agents behind one connection are an error, not a warning
	verified  bool // a Consul agent has answered at the address
	transport http.RoundTripper
	// oneAgent carries the requests to /v1/agent/. It has a single connection, and so stays with one of several agents
	// behind the address. When that connection breaks, the program registers with the next agent.
	oneAgent  *http.Transport
	tokenFile string // empty if the token doesn't come from a file

	mu      sync.Mutex // guards token and refused
	token   string
	refused map[string]string // Consul's reason for denying requests, by URL path
}

// NewConsul returns a client, after waiting up to a second for an agent that may still be starting.
// It returns a UsageError if the address leads to ringkv itself or, if single is set, to a proxy
// that spreads the requests of one connection over several agents.
func NewConsul(ctx context.Context, log *slog.Logger, metrics prometheus.Registerer,
	single bool) (*Consul, error) {
	c := &Consul{machine: machine.Of(ctx), log: log, single: single, refused: map[string]string{}}
	err := cmp.Or(checkAddress(), checkTokenFile(), CheckTLSVariables(), c.loadTLS())
	config := c.Config()
	if err == nil {
		c.Client, err = api.NewClient(config)
	}
	if err != nil {
		return nil, fmt.Errorf("set up the Consul client from CONSUL_ variables: %w", err)
	}
	c.tlsName = cmp.Or(c.tls.ServerName, (&url.URL{Host: config.Address}).Hostname())
	if c.machine.IsOS() {
		c.chooseServers(ctx, config)
	}
	c.transport, c.oneAgent = config.HttpClient.Transport, config.HttpClient.Transport.(*http.Transport).Clone()
	c.oneAgent.MaxConnsPerHost = 1
	c.token, c.tokenFile = config.Token, config.TokenFile
	config.HttpClient.Transport = c
	metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringkv_consul_refusals",
		Help: "Distinct ACL errors with which Consul currently denies the token of this node or gateway."},
		func() float64 { return float64(len(c.Refusals())) }))
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return c, c.Run(ctx)
}

// loadTLS sets up TLS with a client certificate and CAs that are reloaded when their files change.
// Consul's own client reads them only once.
func (c *Consul) loadTLS() (err error) {
	files := api.DefaultConfig().TLSConfig
	if files.CertFile != "" && files.KeyFile != "" {
		if c.Certificate, err = mtls.LoadCertificate(files.CertFile, files.KeyFile, c.log); err != nil {
			return err
		}
		files.CertFile, files.KeyFile = "", ""
	}
	if c.tls, err = api.SetupTLSConfig(&files); err != nil {
		return err
	}
	if c.Certificate != nil {
		c.tls.GetClientCertificate = c.Certificate.ForClient
	}
	if c.tls.RootCAs != nil && !c.tls.InsecureSkipVerify {
		cas := &authorities{path: cmp.Or(files.CAFile, files.CAPath), log: c.log, pool: c.tls.RootCAs}
		// RootCAs can't be replaced, so VerifyConnection takes the place of the built-in verification.
		c.tls.InsecureSkipVerify = true
		c.tls.VerifyConnection = func(state tls.ConnectionState) error {
			return cas.verify(state.PeerCertificates, cmp.Or(state.ServerName, c.tlsName)) // an IP address is no ServerName
		}
	}
	return nil
}

// chooseServers has all connections go through a serverSet, if the address in config may have several servers.
func (c *Consul) chooseServers(ctx context.Context, config *api.Config) {
	c.name = newServerName(config)
	if c.name == nil {
		return
	}
	c.servers = newServerSet(c.name, c.log, c.forgetRefusals)
	config.Transport.DialContext = c.servers.dial
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c.servers.checkAtStart(ctx)
}

// AvoidLeaderless moves the connections of c, and of all clients from Config, away from a server that has no leader,
// if the address names another one that has. It returns nil, at the latest when ctx is done.
func (c *Consul) AvoidLeaderless(ctx context.Context) error {
	if c.servers != nil {
		defer c.name.transport.CloseIdleConnections()
		c.servers.run(ctx)
	}
	return nil
}

// forgetRefusals drops the denials of a server that was left. Without a leader, it may have denied a valid token.
func (c *Consul) forgetRefusals() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.refused)
}

// Config returns the configuration for another client of the same agent, with connections of its own.
func (c *Consul) Config() *api.Config {
	config := api.DefaultConfig()
	config.Transport.TLSClientConfig = c.tls.Clone()
	detectDeadConnections(config.Transport)
	if c.servers != nil {
		config.Transport.DialContext = c.servers.dial
	}
	if m := c.machine; !m.IsOS() { // Consul's client only knows the environment of the process
		config.Address, config.Token = cmp.Or(m.Getenv(api.HTTPAddrEnvName), "127.0.0.1:8500"), m.Getenv(api.HTTPTokenEnvName)
		config.Transport.DialContext = m.Network.DialContext
	}
	return config
}

// ConsulAddress returns the address of a machine's Consul agent, as consul's flag -http-addr takes it. Advice needs
// that flag, because the operator's CONSUL_HTTP_ADDR may name a gateway.
func ConsulAddress(m machine.Machine) string {
	config := (&Consul{machine: m}).Config()
	if hasCredentials(config.Address) {
		return "CONSUL_AGENT"
	} else if strings.Contains(config.Address, "://") || config.Scheme == "http" {
		return config.Address
	}
	return config.Scheme + "://" + config.Address
}

// Run polls the address until it has verified the agent or ctx is done. Errors are as for NewConsul.
func (c *Consul) Run(ctx context.Context) error {
	for !c.verified && ctx.Err() == nil {
		if err := c.verifyAgent(ctx); err != nil || c.verified {
			return err
		}
		poll.Pause(ctx, 100*time.Millisecond)
	}
	return nil
}

// verifyAgent checks that the address leads to one Consul agent, and sets verified if it is usable.
// Getting no answer is not an error.
func (c *Consul) verifyAgent(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	// Gateways and nodes of all versions answer this, and Consul doesn't.
	var ringkv struct {
		Uptime float64 `json:"uptime_seconds"`
	}
	if err := c.getJSON(ctx, "/status", &ringkv); err == nil && ringkv.Uptime > 0 {
		return &UsageError{"CONSUL_HTTP_ADDR leads to a gateway or a node of ringkv, as its clients need it. Give " +
			"nodes and gateways the address of a Consul agent"}
	}
	c.Host = "" // the agent's address may have changed since an earlier attempt
	// The queries share a connection, but a proxy may route each of them to another agent.
	for range 8 {
		var self struct{ Member struct{ Addr string } }
		err, status := c.getJSON(ctx, "/v1/agent/self", &self), api.StatusError{}
		if errors.As(err, &status) && status.Code == http.StatusForbidden {
			break // the token lacks agent:read, which this program can do without
		}
		if err != nil {
			return nil
		}
		if c.Host = cmp.Or(c.Host, self.Member.Addr); c.Host != self.Member.Addr {
			err := &UsageError{fmt.Sprintf("CONSUL_HTTP_ADDR leads to several Consul agents, at %s "+
				"and %s. Have the proxy balance TCP connections instead of requests: each agent knows only the "+
				"services that were registered with it", c.Host, self.Member.Addr)}
			if c.single {
				return err
			}
			c.log.Warn(err.Problem)
			break
		}
	}
	c.verified = true
	return nil
}

func (c *Consul) getJSON(ctx context.Context, path string, answer any) error {
	_, err := c.Raw().Query(path, answer, (&api.QueryOptions{}).WithContext(ctx))
	return err
}

// ClientToken returns the Consul ACL token for a command-line client; empty if there is none. As in
// Consul's CLI, CONSUL_HTTP_TOKEN_FILE takes precedence over CONSUL_HTTP_TOKEN, unless the file is
// empty.
func ClientToken() (string, error) {
	c, err := client.FromEnv(func(name string) string {
		if name != api.HTTPTokenEnvName && name != api.HTTPTokenFileEnvName {
			return ""
		}
		return os.Getenv(name)
	})
	if err != nil {
		return "", err
	}
	return c.Token, nil
}

// checkTokenFile reports a missing token file. Consul's client would repeat its name, which may be a token.
func checkTokenFile() error {
	name := os.Getenv(api.HTTPTokenFileEnvName)
	if _, err := os.Stat(name); err == nil || name == "" {
		return nil
	}
	_, err := ClientToken()
	return err
}

// checkAddress refuses credentials in the agent's address. Consul's client would take them for a part of the host name,
// and repeat them in each error.
func checkAddress() error {
	if hasCredentials(os.Getenv(api.HTTPAddrEnvName)) {
		return fmt.Errorf("%s has a user or password: set them in %s instead", api.HTTPAddrEnvName, api.HTTPAuthEnvName)
	}
	return nil
}

// hasCredentials doesn't match an @ in the path of a socket or a proxy.
var hasCredentials = regexp.MustCompile(`^(https?://)?[^/]*@`).MatchString

// CheckTLSVariables refuses a private key in place of a file's name, which other errors would repeat.
func CheckTLSVariables() error {
	for _, name := range []string{api.HTTPClientKey, api.HTTPClientCert, api.HTTPCAFile, api.HTTPCAPath} {
		if mtls.HasPrivateKey(os.Getenv(name)) {
			return fmt.Errorf("%s has a private key: name its file instead", name)
		}
	}
	return nil
}

// Token returns the current ACL token. A token file is read on every call, so that tokens can be
// rotated before they expire. While the file is missing, empty or half-written, the last token stays in use.
func (c *Consul) Token() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tokenFile != "" {
		text, err := os.ReadFile(c.tokenFile)
		if token := strings.TrimSpace(string(text)); err == nil && token != "" && !isPartOfUUID(token, c.token) {
			c.token = token
		}
	}
	return c.token
}

var isUUID = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`).MatchString

// isPartOfUUID reports whether token is only the start of a UUID, though the last token was a whole one.
func isPartOfUUID(token, last string) bool {
	return len(token) < len(last) && isUUID(last) && isUUID(token+last[len(token):])
}

// RoundTrip implements http.RoundTripper. It adds the current token to the request, and records ACL
// denials for Refusals. Logging them is up to the caller.
func (c *Consul) RoundTrip(r *http.Request) (*http.Response, error) {
	defer reqtrace.Waited(r.Context(), reqtrace.Consul, time.Now())
	if token := c.Token(); token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("X-Consul-Token", token)
	}
	transport := c.transport
	if strings.Contains(r.URL.Path, "/v1/agent/") {
		transport = c.oneAgent
	}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	why := ""
	_, service, _ := strings.Cut(r.URL.Path, "/v1/health/service/")
	switch {
	case strings.HasSuffix(r.URL.Path, "/v1/agent/self"): // agent:read is optional
		return resp, nil
	case strings.Contains(r.URL.Path, "/v1/session/"):
		// Each session has a path of its own, and package sessions provokes denials on purpose.
		return resp, nil
	case resp.StatusCode == http.StatusForbidden:
		text, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil {
			return nil, err
		}
		resp.Body = io.NopCloser(bytes.NewReader(text))
		why = strings.TrimPrefix(strings.TrimSpace(string(text)), "rpc error making call: ")
	case service != "" && resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") != "":
		why = "the token doesn't see all of " + service + ": it needs service:read on it, and node:read"
	case service != "" && r.URL.Query().Has("index"):
		// The response to a blocking query doesn't reliably say whether ACLs have filtered it.
		return resp, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused[r.URL.Path] = why; why == "" {
		delete(c.refused, r.URL.Path)
	}
	return resp, nil
}

// Refusals returns the distinct reasons for which Consul currently denies this program's token,
// sorted. The result is never nil.
func (c *Consul) Refusals() []string {
	all := []string{}
	if c == nil { // with -nodes, there is no Consul
		return all
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	all = slices.AppendSeq(all, maps.Values(c.refused))
	slices.Sort(all)
	return slices.Compact(all)
}
