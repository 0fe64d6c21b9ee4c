// Package mtls authenticates nodes and gateways to each other by mutual TLS (mTLS), with public
// keys pinned in Consul. Each program has a key and a self-signed certificate, and publishes the
// hash of the public key in its registration. There is no certificate authority, and nothing
// expires.
//
//	gateway ── I am sha256//p0…, are you sha256//Xk…? ──► node: yes. Does Consul list sha256//p0…?
//
// The package does not decide which keys a node accepts (see package peerauth), and does not
// authenticate clients (see package consulacl).
//
// Start reading at Identity.Secure, the dialing side, and at Server, the accepting side.
// certificate.go reloads the certificate files for HTTPS clients.
package mtls

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"time"
)

// serverName is the TLS server name (SNI) by which a peer asks for mutual TLS. No client
// certificate is requested on other connections, because browsers would prompt their users for one.
const serverName = "peer.ringkv"

// An Identity is the private key of a program, and its self-signed certificate.
type Identity struct {
	Hash string // the pin: hash of the public key, as published in Consul

	key  *ecdsa.PrivateKey
	cert tls.Certificate
}

// New generates an Identity with an ECDSA P-256 key.
func New() (*Identity, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return selfSign(key)
}

// Parse reads a key that Encode has written.
func Parse(text []byte) (*Identity, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("not a PEM file")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	if key, ok := key.(*ecdsa.PrivateKey); ok {
		return selfSign(key)
	}
	return nil, errors.New("not an ECDSA key")
}

// selfSign returns the Identity of a key. The certificate has no name and is valid at any time, so
// that a wrong clock can't break it: only the key is checked.
func selfSign(key *ecdsa.PrivateKey) (*Identity, error) {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Unix(0, 0),
		NotAfter: time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(cert)
	if err != nil {
		return nil, err
	}
	return &Identity{Hash: hashOf(leaf), key: key,
		cert: tls.Certificate{Certificate: [][]byte{cert}, PrivateKey: key, Leaf: leaf}}, nil
}

// Encode returns the private key as PKCS #8 in PEM.
func (i *Identity) Encode() ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(i.key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), nil
}

// hashOf returns the hash of a certificate's public key, in the form of `curl --pinnedpubkey`.
func hashOf(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return "sha256//" + base64.StdEncoding.EncodeToString(sum[:])
}

// KeyOf returns the hash of the public key that the remote side of a connection presented. It is
// empty over plain HTTP, or without a certificate.
func KeyOf(state *tls.ConnectionState) string {
	if state == nil || len(state.PeerCertificates) == 0 {
		return ""
	}
	return hashOf(state.PeerCertificates[0])
}

// Server returns the TLS configuration of a listener: mutual TLS for peers if own is set, and HTTPS
// for clients. Clients get cert, or the self-signed certificate of own if cert is nil. If both are
// nil, the result is nil, and the listener accepts no TLS.
func Server(own *Identity, cert *Certificate) *tls.Config {
	clients := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		DynamicRecordSizingDisabled: true}
	switch {
	case cert != nil:
		clients.GetCertificate = cert.get
	case own != nil:
		clients.Certificates = []tls.Certificate{own.cert}
	default:
		return nil
	}
	if own == nil {
		return clients
	}
	peers := own.config()
	// The handshake proves that the peer owns the key. Package peerauth checks it against the
	// allowlist.
	peers.ClientAuth = tls.RequestClientCert
	peers.SessionTicketsDisabled = true // peer connections are long-lived
	clients.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if hello.ServerName == serverName {
			return peers, nil
		}
		return nil, nil // keep the configuration for clients
	}
	return clients
}

// config returns the settings common to both sides of mutual TLS. Records always have the maximum
// size: many short ones would cost more than they save.
func (i *Identity) config() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{i.cert},
		DynamicRecordSizingDisabled: true}
}

// Secure performs the mutual TLS handshake on conn, a connection to the peer at addr. It closes
// conn if the handshake fails, or the peer's key is not the pinned key want.
func (i *Identity) Secure(ctx context.Context, conn net.Conn, addr, want string) (net.Conn, error) {
	config := i.config()
	config.ServerName = serverName
	config.InsecureSkipVerify = true // VerifyConnection checks the pin instead of a chain
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if got := KeyOf(&state); got != want {
			return fmt.Errorf("the node at %s shows the key %s, Consul names %s", addr, got, want)
		}
		return nil
	}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake's error is the one to report
		return nil, fmt.Errorf("begin TLS with %s: %w", addr, err)
	}
	return secure, nil
}
