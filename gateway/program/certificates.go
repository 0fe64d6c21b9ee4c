package program

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// checkEvery is how often certificates are checked for their expiry.
const checkEvery = time.Hour

// catchHangups keeps SIGHUP from ending the program. Hooks send it after they have renewed a
// certificate, and systemd would take that end for a clean one. It stays caught until the process
// exits, since a hook may come while the program stops.
func (p *Program) catchHangups() {
	p.hangups = make(chan os.Signal, 1)
	signal.Notify(p.hangups, syscall.SIGHUP)
}

// checkCertificates reloads the certificates and logs what is wrong with them: at the start, after
// each SIGHUP, and from time to time.
func (p *Program) checkCertificates(ctx context.Context) error {
	for {
		p.certificate.Check()
		if p.Consul != nil {
			p.Consul.Certificate.Check()
		}
		select {
		case <-p.hangups:
			p.Log.Info("SIGHUP: reloading certificates, if there are any. Other settings need a restart")
		case <-time.After(checkEvery):
		case <-ctx.Done():
			return nil
		}
	}
}
