package settings

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/mtls"
)

// authorities are the CAs in CONSUL_CACERT or CONSUL_CAPATH. They are read again for each new connection. While the files
// are unusable, the last CAs stay in use.
type authorities struct {
	path string // a file, or a directory of files
	log  *slog.Logger

	mu        sync.Mutex // guards the rest, and is held while the files are read
	pool      *x509.CertPool
	lastError string // why the last reload failed; empty if it didn't
}

// verify does what crypto/tls does with the certificate of the server name, but with the CAs that are on disk now.
func (a *authorities) verify(chain []*x509.Certificate, name string) error {
	if len(chain) == 0 || name == "" { // x509 would accept any name
		return errors.New("can't verify the certificate of Consul: set " + api.HTTPTLSServerName)
	}
	options := x509.VerifyOptions{DNSName: name, Roots: a.current(), Intermediates: x509.NewCertPool()}
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	if _, err := chain[0].Verify(options); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

func (a *authorities) current() *x509.CertPool {
	a.mu.Lock()
	defer a.mu.Unlock()
	pool, err := a.read()
	if err != nil {
		if err.Error() != a.lastError {
			a.log.Warn("can't reload Consul's CA: keeping the old one", "error", err)
		}
		a.lastError = err.Error()
		return a.pool
	}
	if !pool.Equal(a.pool) {
		a.log.Info("reloaded Consul's CA", "file", a.path)
	}
	a.pool, a.lastError = pool, ""
	return pool
}

func (a *authorities) read() (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	err := filepath.WalkDir(a.path, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		} else if mtls.IsTruncatedPEM(text) || !pool.AppendCertsFromPEM(text) {
			return fmt.Errorf("%s has no certificate, or ends within one", path)
		}
		return nil
	})
	if err == nil && pool.Equal(x509.NewCertPool()) {
		err = fmt.Errorf("%s has no certificate", a.path)
	}
	return pool, err
}
