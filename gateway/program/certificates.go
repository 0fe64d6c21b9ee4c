package program

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// expiryCheckInterval is how often TLS certificates are checked for expiry.
const expiryCheckInterval = time.Hour

// catchHangups keeps SIGHUP from terminating the program. Renewal hooks send it after replacing a
// certificate, and systemd would take the resulting exit for a clean one. It stays caught until the
// process exits, since a hook may run during shutdown.
func (p *Program) catchHangups() {
	p.hangups = make(chan os.Signal, 1)
	signal.Notify(p.hangups, syscall.SIGHUP)
}

// checkCertificates reloads the TLS certificates and logs their problems: at startup, after each
// SIGHUP, and every expiryCheckInterval.
func (p *Program) checkCertificates(ctx context.Context) error {
	for {
		p.certificate.Check()
		if p.Consul != nil {
			p.Consul.Certificate.Check()
		}
		select {
		case <-p.hangups:
			p.Log.Info("SIGHUP: reloading certificates, if there are any. Other settings need a restart")
		case <-time.After(expiryCheckInterval):
		case <-ctx.Done():
			return nil
		}
	}
}
