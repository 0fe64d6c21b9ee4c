package mtls

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// reloadInterval is the minimum time between two reads of a Certificate's files for handshakes.
const reloadInterval = time.Second

// A Certificate is a TLS certificate with hot reloading: the server certificate for HTTPS clients,
// or the client certificate for Consul. It and its key are read from two files, and read again for
// the first connection after they have changed. While the new files are unusable, the old
// certificate stays in use. It is safe for concurrent use.
type Certificate struct {
	certFile, keyFile string
	log               *slog.Logger
	current           atomic.Pointer[tls.Certificate]
	chain             atomic.Pointer[[]*x509.Certificate] // the parsed certificates of current

	mu        sync.Mutex // guards the rest, and is held while the files are read
	readAt    time.Time  // when the files were last read
	text      []byte     // the contents of both files at the last successful load
	lastError string     // why the last reload failed; empty if it didn't
}

// LoadCertificate reads a certificate and its private key from PEM files.
func LoadCertificate(certFile, keyFile string, log *slog.Logger) (*Certificate, error) {
	if HasPrivateKey(certFile + keyFile) {
		return nil, errors.New("name the file that has the private key, and not the key itself")
	}
	c := &Certificate{certFile: certFile, keyFile: keyFile, log: log}
	return c, c.read()
}

// HasPrivateKey reports whether a text has a private key in PEM, so that no error may repeat it.
func HasPrivateKey(text string) bool { return strings.Contains(text, "PRIVATE KEY-----") }

// get is a tls.Config.GetCertificate. A handshake doesn't wait for a reload that another one does.
func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if c.mu.TryLock() {
		defer c.mu.Unlock()
		if time.Since(c.readAt) >= reloadInterval {
			c.reloadLocked()
		}
	}
	return c.current.Load(), nil
}

// ForClient is a tls.Config.GetClientCertificate.
func (c *Certificate) ForClient(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	cert, err := c.get(nil)
	// Like package tls, send no certificate then: the server may not require one.
	if request.SupportsCertificate(cert) != nil {
		return new(tls.Certificate), nil
	}
	return cert, err
}

// Chain returns the certificates that a new connection would get, the leaf first. The caller must not change them.
func (c *Certificate) Chain() []*x509.Certificate {
	_, _ = c.get(nil) // reloads the files, and never fails
	return *c.chain.Load()
}

// Check reads the files again, and logs a warning for each certificate of the chain in use that has expired, or is
// overdue for renewal. A nil Certificate does nothing.
func (c *Certificate) Check() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reloadLocked()
	now := time.Now()
	for _, cert := range *c.chain.Load() {
		about := []any{"file", c.certFile, "valid_until", cert.NotAfter, "subject", cert.Subject.String()}
		switch {
		case !now.Before(cert.NotAfter):
			c.log.Warn("the certificate has expired: renew it", about...)
		case IsOverdue(cert, now):
			c.log.Warn("the certificate expires soon: renew it", about...)
		}
	}
}

func (c *Certificate) reloadLocked() {
	why := ""
	if err := c.read(); err != nil {
		why = err.Error()
	}
	if why != "" && why != c.lastError {
		c.log.Warn("can't reload the TLS certificate: keeping the old one", "error", why)
	}
	c.lastError = why
}

func (c *Certificate) read() error {
	c.readAt = time.Now()
	cert, err := os.ReadFile(c.certFile)
	key, more := os.ReadFile(c.keyFile)
	if err := errors.Join(err, more); err != nil {
		return err
	}
	text := bytes.Join([][]byte{cert, key}, nil)
	if bytes.Equal(text, c.text) {
		return nil
	}
	if c.text != nil && IsTruncatedPEM(cert) {
		return fmt.Errorf("%s ends within a certificate", c.certFile)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("%s with the key in %s: %w", c.certFile, c.keyFile, err)
	}
	if c.text != nil {
		c.log.Info("reloaded the TLS certificate", "file", c.certFile, "valid_until", pair.Leaf.NotAfter)
	}
	chain := []*x509.Certificate{pair.Leaf}
	for _, der := range pair.Certificate[1:] {
		// Package tls sends an issuer that it can't parse, and clients may accept that.
		if issuer, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, issuer)
		}
	}
	c.text = text
	c.chain.Store(&chain)
	c.current.Store(&pair)
	return nil
}
