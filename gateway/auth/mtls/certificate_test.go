package mtls

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// files has the certificate and the key that a Certificate reads.
type files struct {
	t         *testing.T
	cert, key string
}

func (f files) write(cert, key *Identity) {
	f.t.Helper()
	if cert != nil {
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.cert.Certificate[0]})
		if err := os.WriteFile(f.cert, text, 0o600); err != nil {
			f.t.Fatal(err)
		}
	}
	if key != nil {
		text, err := key.Encode()
		if err != nil {
			f.t.Fatal(err)
		}
		if err := os.WriteFile(f.key, text, 0o600); err != nil {
			f.t.Fatal(err)
		}
	}
}

// shown returns the key that a server shows to clients that ask for name.
func shown(t *testing.T, config *tls.Config, name string) string {
	t.Helper()
	here, there := net.Pipe()
	defer here.Close()
	go func() { defer there.Close(); _ = tls.Server(there, config).Handshake() }()
	client := tls.Client(here, &tls.Config{InsecureSkipVerify: true, ServerName: name})
	if err := client.Handshake(); err != nil {
		t.Fatal(err)
	}
	state := client.ConnectionState()
	return KeyOf(&state)
}

func TestCertificatesAreReadAgain(t *testing.T) {
	own, first, second, third := newIdentity(t), newIdentity(t), newIdentity(t), newIdentity(t)
	synctest.Test(t, func(t *testing.T) {
		dir, log := t.TempDir(), new(bytes.Buffer)
		f := files{t, filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
		load := func() (*Certificate, error) {
			return LoadCertificate(f.cert, f.key, slog.New(slog.NewTextHandler(log, nil)))
		}
		if _, err := load(); err == nil || !strings.Contains(err.Error(), f.cert) {
			t.Errorf("without files: %v, want an error that names them", err)
		}
		f.write(first, first)
		cert, err := load()
		if err != nil {
			t.Fatal(err)
		}
		config := Server(own, cert)
		check := func(when string, want *Identity, lines int) {
			t.Helper()
			for range 3 {
				time.Sleep(reloadInterval)
				if got := shown(t, config, "localhost"); got != want.Hash {
					t.Errorf("%s: clients see %s, want %s", when, got, want.Hash)
				}
			}
			if got := strings.Count(log.String(), "\n"); got != lines {
				t.Errorf("%s: %d lines are in the log, want %d: %s", when, got, lines, log)
			}
		}
		check("at first", first, 0)
		f.write(second, second)
		check("after a change", second, 1)
		f.write(third, nil)
		check("with the key of another one", second, 2)
		f.write(nil, third)
		check("with its own key", third, 3)
		if err := os.Remove(f.key); err != nil {
			t.Fatal(err)
		}
		check("without a key", third, 4)
		f.write(first, first)
		leaf, err := os.ReadFile(f.cert)
		if err == nil {
			err = os.WriteFile(f.cert, append(leaf, leaf[:100]...), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		check("with half a chain", third, 5)
		if got := shown(t, config, serverName); got != own.Hash {
			t.Errorf("programs see %s, want the program's own key %s", got, own.Hash)
		}
	})
}

func TestWithoutACertificateClientsSeeTheProgramsOwn(t *testing.T) {
	own := newIdentity(t)
	if got := shown(t, Server(own, nil), "localhost"); got != own.Hash {
		t.Errorf("clients see %s, want %s", got, own.Hash)
	}
	if Server(nil, nil) != nil {
		t.Error("a server without any key takes TLS")
	}
}

func TestAKeyInPlaceOfItsFileIsNotRepeated(t *testing.T) {
	_, err := LoadCertificate("cert.pem", "-----BEGIN EC PRIVATE KEY-----\nhunter2", slog.New(slog.DiscardHandler))
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("the error is %v", err)
	}
}
