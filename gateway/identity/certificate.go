package identity

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/internal/pemtext"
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

// Check reads the files again, and logs a warning if the certificate in use has expired, or has less
// than a twentieth of its lifetime left. A nil Certificate does nothing.
func (c *Certificate) Check() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reloadLocked()
	leaf := c.current.Load().Leaf
	switch left := time.Until(leaf.NotAfter); {
	case left <= 0:
		c.log.Warn("the certificate has expired: renew it", "file", c.certFile,
			"valid_until", leaf.NotAfter)
	case left < leaf.NotAfter.Sub(leaf.NotBefore)/20:
		c.log.Warn("the certificate expires soon: renew it", "file", c.certFile,
			"valid_until", leaf.NotAfter)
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
	if c.text != nil && pemtext.IsTruncated(cert) {
		return fmt.Errorf("%s ends within a certificate", c.certFile)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("%s with the key in %s: %w", c.certFile, c.keyFile, err)
	}
	if c.text != nil {
		c.log.Info("reloaded the TLS certificate", "file", c.certFile, "valid_until", pair.Leaf.NotAfter)
	}
	c.text = text
	c.current.Store(&pair)
	return nil
}
