package blobstore

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
)

// readAWS sends no request.
func TestReadAWS(t *testing.T) {
	const general, own = "http://127.0.0.1:1", "http://127.0.0.1:2"
	for _, tt := range []struct{ variables, want string }{
		{"", general + " us-east-1 made-up made-up-secret"},
		{"ENDPOINT_URL_S3=" + own, own},
		{"ENDPOINT_URL=,ENDPOINT_URL_S3=" + own + "\n", own + " "},
		{"ENDPOINT_URL_S3=127.0.0.1", "AWS_ENDPOINT_URL_S3: want"},
		{"ACCESS_KEY_ID=\ufeffid\n,SECRET_ACCESS_KEY=\"key\"\r\n,REGION= r ", general + " r id key"},
		{"SESSION_TOKEN=hidden\nhidden", "AWS_SESSION_TOKEN has several lines"},
		{"REGION=,DEFAULT_REGION=r", general + " r "},
		{"DEFAULT_REGION=r", general + " us-east-1 "},
		{"IGNORE_CONFIGURED_ENDPOINT_URLS=true", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS contradicts"},
	} {
		setAWS(t, general)
		for variable := range strings.SplitSeq(tt.variables, ",") {
			name, value, _ := strings.Cut(variable, "=")
			t.Setenv("AWS_"+name, value)
		}
		s, err := readAWS()
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(s.endpoint, " ", s.region, " ", s.id, " ", s.secret)
		}
		if !strings.HasPrefix(got, tt.want) || strings.Contains(got, "hidden") {
			t.Errorf("%q: %s, want %s", tt.variables, got, tt.want)
		}
	}
}

func TestAPrivateCA(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(bundle, append([]byte("\ufeff# another file\ufeff"), certificate...), 0o600); err != nil {
		t.Fatal(err)
	}
	setAWS(t, server.URL)
	defer func(before int) { minio.MaxRetry = before }(minio.MaxRetry)
	minio.MaxRetry = 1 // it would pause for seconds
	for path, want := range map[string]string{"": "AWS_CA_BUNDLE", bundle: "<nil>"} {
		t.Setenv("AWS_CA_BUNDLE", path)
		if err := openFake(t, "backups", false).Remove(t.Context(), "a"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with the bundle %q: %v, want %s", path, err, want)
		}
	}
}
