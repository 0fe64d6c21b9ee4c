package mtls

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

func newIdentity(t *testing.T) *Identity {
	t.Helper()
	i, err := New()
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func TestAKeyIsTheSameAfterARestart(t *testing.T) {
	own := newIdentity(t)
	text, err := own.Encode()
	if err != nil {
		t.Fatal(err)
	}
	again, err := Parse(text)
	if err != nil || again.Hash != own.Hash || !strings.HasPrefix(own.Hash, "sha256//") {
		t.Errorf("read again, the key %s is %+v, %v", own.Hash, again, err)
	}
	for _, damaged := range [][]byte{nil, []byte("key"), bytes.Replace(text, []byte("M"), nil, 1)} {
		if _, err := Parse(damaged); err == nil {
			t.Errorf("%q passes for a key", damaged)
		}
	}
}

// meet has asker begin TLS with node, and returns what each of them knows of the other one. sent is
// what the node could read.
func meet(t *testing.T, asker, node *Identity, want string) (caller, sent string, err error) {
	t.Helper()
	here, there := net.Pipe()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		server := tls.Server(there, Server(node, nil))
		defer there.Close()
		text, _ := io.ReadAll(server) // ends with an error if the asker has hung up
		state := server.ConnectionState()
		caller, sent = KeyOf(&state), string(text)
	}()
	conn, err := asker.Secure(ctx, here, "10.0.0.7:5000", want)
	if err == nil {
		_, err = io.WriteString(conn, "request")
		err = errors.Join(err, conn.Close())
	}
	<-done
	return caller, sent, err
}

func TestProgramsKnowEachOther(t *testing.T) {
	asker, node := newIdentity(t), newIdentity(t)
	if caller, sent, err := meet(t, asker, node, node.Hash); err != nil || caller != asker.Hash ||
		sent != "request" {
		t.Errorf("%v, and the node got %q from %s, want a request from %s", err, sent, caller,
			asker.Hash)
	}
	_, sent, err := meet(t, asker, node, asker.Hash)
	if err == nil || !strings.Contains(err.Error(), "the node at 10.0.0.7:5000 shows the key "+
		node.Hash+", Consul names "+asker.Hash) || sent != "" {
		t.Errorf("another node answers: %v, and it got %q, want both keys, and nothing sent", err, sent)
	}
}

// Browsers would ask their users for a certificate.
func TestClientsAreAskedForNoCertificate(t *testing.T) {
	here, there := net.Pipe()
	defer here.Close()
	server := tls.Server(there, Server(newIdentity(t), nil))
	go func() { defer there.Close(); _ = server.Handshake() }()
	asked := false
	client := tls.Client(here, &tls.Config{InsecureSkipVerify: true, ServerName: "localhost",
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			asked = true
			return new(tls.Certificate), nil
		}})
	if err := client.Handshake(); err != nil || asked {
		t.Errorf("handshake: %v, asked for a certificate: %v, want neither", err, asked)
	}
}
