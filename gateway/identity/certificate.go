package identity

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// lookEvery is how soon after a change the files of a Certificate are read again.
const lookEvery = time.Second

// A Certificate is a server's for clients that speak HTTPS, or a client's for Consul. It lies in two
// files with its key, and is read again for the first connection after they have changed. While the
// new ones can't be used, the old one stays. It is safe for concurrent use.
type Certificate struct {
	certFile, keyFile string
	log               *slog.Logger
	current           atomic.Pointer[tls.Certificate]

	mu     sync.Mutex // guards the rest, and is held while the files are read
	looked time.Time  // at the files
	text   []byte     // of both, when they were last read
	why    string     // they can't be used
}

// LoadCertificate reads both files, which are in PEM.
func LoadCertificate(certFile, keyFile string, log *slog.Logger) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile, log: log}
	return c, c.read()
}

// get returns the certificate. Nobody waits for files that somebody else reads.
func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if c.mu.TryLock() {
		defer c.mu.Unlock()
		if time.Since(c.looked) >= lookEvery {
			c.reloadLocked()
		}
	}
	return c.current.Load(), nil
}

// ForClient is a tls.Config.GetClientCertificate.
func (c *Certificate) ForClient(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	cert, err := c.get(nil)
	if request.SupportsCertificate(cert) != nil { // as package tls does: the server may need none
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
	if why != "" && why != c.why {
		c.log.Warn("using the old certificate: the new one can't be used", "error", why)
	}
	c.why = why
}

func (c *Certificate) read() error {
	c.looked = time.Now()
	cert, err := os.ReadFile(c.certFile)
	key, more := os.ReadFile(c.keyFile)
	if err := errors.Join(err, more); err != nil {
		return err
	}
	text := bytes.Join([][]byte{cert, key}, nil)
	if bytes.Equal(text, c.text) {
		return nil
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("%s with the key in %s: %w", c.certFile, c.keyFile, err)
	}
	if c.text != nil {
		c.log.Info("using a new certificate", "file", c.certFile, "valid_until", pair.Leaf.NotAfter)
	}
	c.text = text
	c.current.Store(&pair)
	return nil
}
