//go:build integration && linux

package processes

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// A pin is the hash of a key, as `curl --pinnedpubkey` takes it and Consul lists it.
func pin(cert *x509.Certificate) string {
	hash := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return "sha256//" + base64.StdEncoding.EncodeToString(hash[:])
}

// newCertificate makes a key, and a certificate for it that anybody could make.
func newCertificate(t *testing.T, names ...string) *tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return certify(t, key, names...)
}

// certify makes a certificate for a key.
func certify(t *testing.T, key *ecdsa.PrivateKey, names ...string) *tls.Certificate {
	t.Helper()
	about := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), DNSNames: names,
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, about, about, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// speak sends a request to a node as a program of ringkv does: over TLS with a key of its own, or
// in plain without one.
func (c *Cluster) speak(t *testing.T, id string, key *tls.Certificate, op wire.Op) wire.Reply {
	t.Helper()
	pool := wire.NewPool(wire.PoolOptions{Replicas: c.Replicas(), Cluster: "ringkv-node",
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if key == nil {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}
			dialer := tls.Dialer{Config: &tls.Config{ServerName: "peer.ringkv",
				InsecureSkipVerify: true, Certificates: []tls.Certificate{*key}}}
			return dialer.DialContext(ctx, "tcp", addr)
		}})
	defer pool.Close()
	request := &wire.Request{Op: op, ReplicaSet: &placement.ReplicaSet{Nodes: []string{id}}}
	switch op {
	case wire.OpRead:
		request.Key = "k"
	case wire.OpCopy:
		request.Keys = []string{"k"}
	}
	replies := make(chan wire.Reply, 1)
	pool.Send(id, c.Away(t, id), request, time.Now().Add(patience), replies)
	return <-replies
}

// expectClosed waits until a node takes no plain connection any more, and says why.
func (c *Cluster) expectClosed(t *testing.T, id string) {
	t.Helper()
	load.Eventually(t, patience, id+" takes no plain connection", func() error {
		r := c.speak(t, id, nil, wire.OpStatus)
		if r.Err == nil {
			return errors.New("it does")
		}
		if !strings.Contains(r.Err.Error(), "key") {
			return fmt.Errorf("it doesn't say why: %w", r.Err)
		}
		return nil
	})
}

// Programs know each other by their keys, and nobody reads what they say.
func TestOnlyPeersSpeakToNodes(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t, Options{Away: true})
	c.expectClosed(t, "n1")
	t.Run("a program that Consul doesn't list", func(t *testing.T) {
		stranger := newCertificate(t)
		load.Eventually(t, patience, "n1 says that it doesn't know the key", func() error {
			r := c.speak(t, "n1", stranger, wire.OpRead)
			if r.Err == nil {
				t.Fatalf("n1 answers a stranger: %v", r.Response.Status)
			}
			if !strings.Contains(r.Err.Error(), pin(stranger.Leaf)) {
				return r.Err
			}
			return nil
		})
	})
	t.Run("a gateway isn't a node", func(t *testing.T) { c.expectRoles(t) })
	t.Run("nobody reads along", func(t *testing.T) { c.expectEncrypted(t) })
	t.Run("an impostor at a node's address", func(t *testing.T) { c.expectImpostorFound(t) })
	t.Run("all nodes start without Consul", func(t *testing.T) {
		c.Consul.Kill()
		c.Kill(t, c.Nodes()...)
		for _, id := range c.Nodes() {
			c.Start(t, id)
		}
		load.Eventually(t, patience, "keys are served", func() error {
			if r := c.ask(t, c.Address(t, "g1"), "", "PUT /kv/a"); r.Status != 200 {
				return fmt.Errorf("PUT = %v", r)
			}
			return nil
		})
		c.expectClosed(t, "n1")
	})
}

// expectRoles asks with the key of a gateway that Consul lists, and with that of a node. Only the
// latter may copy data, for example.
func (c *Cluster) expectRoles(t *testing.T) {
	gateway := newCertificate(t)
	if err := c.Consul.Client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		Name: "ringkv-gateway", ID: "another", Meta: map[string]string{"key": pin(gateway.Leaf)},
	}); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(c.NodeData("n2"), "tls.key")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key of n2 = %v (%v), want a file for its owner only", info, err)
	}
	block, _ := pem.Decode(read(t, path))
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	node := certify(t, key.(*ecdsa.PrivateKey))
	for op, ofNodes := range map[wire.Op]bool{
		wire.OpRead: false, wire.OpStatus: true, wire.OpCopy: true, wire.OpFence: true,
	} {
		for who, key := range map[string]*tls.Certificate{"gateway": gateway, "node": node} {
			var r wire.Reply
			load.Eventually(t, patience, "n1 answers a "+who, func() error {
				r = c.speak(t, "n1", key, op)
				return r.Err
			})
			refused := strings.Contains(r.Response.Detail, "only nodes may")
			if want := ofNodes && who == "gateway"; refused != want {
				t.Errorf("n1 answers operation %d of a %s by %v: %s, want a refusal: %v",
					op, who, r.Response.Status, r.Response.Detail, want)
			}
		}
	}
}

// expectEncrypted looks at all packets while values are written. One gateway has -trust any, and
// its traffic to nodes is encrypted too.
func (c *Cluster) expectEncrypted(t *testing.T) {
	c.Start(t, "g2", "RINGKV_TRUST=any")
	c.WaitWhole(t)
	for _, gateway := range c.Gateways() {
		text := "find-" + gateway
		ports := listenIn(t, text, func() {
			for i := range 10 {
				key := fmt.Sprint("k", i)
				if r := c.client.Put(t.Context(), c.Address(t, gateway), key, text); r.Status != 200 {
					t.Error(r)
				}
			}
		})
		seen := false
		for _, id := range c.Nodes() {
			seen = seen || ports[port(t, c.Address(t, id))]
		}
		if !ports[port(t, c.Address(t, gateway))] || seen {
			t.Errorf("%s is seen at the ports %v, want the gateway's, and none of a node", text, ports)
		}
	}
	c.expectClosed(t, "n1")
	c.Stop(t, "g2")
	c.Forget("g2")
}

// listenIn returns the TCP ports that a text was sent from or to meanwhile.
func listenIn(t *testing.T, text string, meanwhile func()) map[string]bool {
	t.Helper()
	const ip = 0x0008 // ETH_P_IP in network order
	fd, err := syscall.Socket(syscall.AF_PACKET, syscall.SOCK_DGRAM|syscall.SOCK_NONBLOCK, ip)
	if err != nil {
		t.Fatal(err)
	}
	socket := os.NewFile(uintptr(fd), "all packets")
	ports, done := map[string]bool{}, make(chan struct{})
	go func() {
		defer close(done)
		for packet := make([]byte, 1<<16); ; {
			n, err := socket.Read(packet)
			if err != nil {
				return
			}
			if !bytes.Contains(packet[:n], []byte(text)) {
				continue
			}
			tcp := packet[int(packet[0]&15)*4:]
			ports[fmt.Sprint(binary.BigEndian.Uint16(tcp))] = true
			ports[fmt.Sprint(binary.BigEndian.Uint16(tcp[2:]))] = true
		}
	}()
	meanwhile()
	if err := socket.Close(); err != nil {
		t.Error(err)
	}
	<-done
	return ports
}

// expectImpostorFound has another program take the address of a dead node. The gateway tells it
// nothing, and says whom it found.
func (c *Cluster) expectImpostorFound(t *testing.T) {
	keys := map[string]string{}
	services, _, err := c.Consul.Client.Catalog().Service("ringkv-node", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		keys[s.ServiceMeta["node_id"]] = s.ServiceMeta["key"]
	}
	c.Kill(t, "n3")
	impostor := newCertificate(t)
	met, heard := false, 0
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		met = met || hello.ServerName == "peer.ringkv"
		return nil, nil
	}, Certificates: []tls.Certificate{*impostor}}
	listener, err := tls.Listen("tcp", ":"+port(t, c.Address(t, "n3")), config)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.SetDeadline(time.Now().Add(time.Second))
			n, _ := conn.Read(make([]byte, 1<<10)) // after the handshake
			heard += n
			_ = conn.Close()
		}
	}()
	load.Eventually(t, patience, "g1 says whom it met", func() error {
		c.ask(t, c.Address(t, "g1"), "", "PUT /kv/a")
		log := c.process(t, "g1").Tail(1 << 20)
		if !strings.Contains(log, pin(impostor.Leaf)) || !strings.Contains(log, keys["n3"]) {
			return errors.New("its log doesn't have both keys")
		}
		return nil
	})
	_ = listener.Close()
	<-done
	if !met || heard > 0 {
		t.Errorf("an impostor met a peer: %v, and was told %d bytes, want nothing", met, heard)
	}
	c.Start(t, "n3")
	c.WaitWhole(t)
}

// Browsers and curl can use https, at first with the program's own key.
func TestCertificates(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("curl", "curl"))
	const trust = "RINGKV_TRUST=loopback"
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Away: true, NodeEnv: []string{trust},
		GatewayEnv: []string{trust}})
	services, _, err := c.Consul.Client.Catalog().Service("ringkv-gateway", "", nil)
	if err != nil || len(services) != 1 {
		t.Fatalf("Consul lists the gateways %v (%v), want one", services, err)
	}
	url := "https://" + c.Address(t, "g1") + "/status"
	const wrong = "sha256//AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	for _, tt := range []struct {
		args   []string
		status int
	}{
		{[]string{"-k"}, 0},
		{[]string{"-k", "--pinnedpubkey", services[0].ServiceMeta["key"]}, 0},
		{[]string{"-k", "--pinnedpubkey", wrong}, 90}, // CURLE_SSL_PINNEDPUBKEYNOTMATCH
		{nil, 60}, // nobody has signed it
	} {
		cmd := exec.CommandContext(t.Context(), "curl", append(tt.args, "-sSf", url)...)
		out, _ := cmd.CombinedOutput()
		if status := cmd.ProcessState.ExitCode(); status != tt.status {
			t.Errorf("curl %v = status %d, %s, want %d", tt.args, status, out, tt.status)
		}
	}
	t.Run("files", func(t *testing.T) { c.replaceCertificates(t) })
}

// replaceCertificates changes the files under a gateway that runs.
func (c *Cluster) replaceCertificates(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	write := func(file, kind string, der []byte) {
		t.Helper()
		text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeBoth := func() *tls.Certificate {
		t.Helper()
		cert := newCertificate(t, "kv.example")
		key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		write(keyFile, "PRIVATE KEY", key)
		write(certFile, "CERTIFICATE", cert.Certificate[0])
		return cert
	}
	expectShown := func(want *tls.Certificate) {
		t.Helper()
		load.Eventually(t, patience, "g2 shows the certificate", func() error {
			conn, err := tls.Dial("tcp", c.Away(t, "g2"), &tls.Config{InsecureSkipVerify: true})
			if err != nil {
				return err
			}
			defer conn.Close()
			if !conn.ConnectionState().PeerCertificates[0].Equal(want.Leaf) {
				return errors.New("it shows another")
			}
			return nil
		})
	}
	first := writeBoth()
	c.Start(t, "g2", "RINGKV_TLS_CERT_FILE="+certFile, "RINGKV_TLS_KEY_FILE="+keyFile)
	c.WaitWhole(t)
	expectShown(first)
	if r := c.ask(t, c.Away(t, "g2"), "", "GET /kv/a"); r.Status != 403 ||
		!strings.Contains(r.Text, "https") {
		t.Errorf("GET in plain from another machine = %v, want 403 that names https", r)
	}
	second := writeBoth()
	for _, name := range []string{"g2", "n1"} { // as the hooks of certificate tools do
		c.signal(t, name, syscall.SIGHUP)
		load.Eventually(t, patience, name+" logs the SIGHUP", func() error {
			text, err := os.ReadFile(c.process(t, name).Log)
			if err == nil && !strings.Contains(string(text), "SIGHUP") {
				err = errors.New("it hasn't yet")
			}
			return err
		})
	}
	c.WaitWhole(t)
	expectShown(second)
	write(certFile, "CERTIFICATE", newCertificate(t).Certificate[0])
	complaint := regexp.MustCompile(`level=WARN .*` + regexp.QuoteMeta(certFile))
	complaints := func() int {
		return len(complaint.FindAllString(c.process(t, "g2").Tail(1<<20), -1))
	}
	load.Eventually(t, patience, "g2 says that the files don't match", func() error {
		expectShown(second)
		if complaints() == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	expectShown(writeBoth())
	if n := complaints(); n != 1 {
		t.Errorf("%d log lines name a certificate that doesn't fit, want 1", n)
	}
}
