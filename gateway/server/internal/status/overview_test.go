package status

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/program"
	"ringkv/gateway/program/settings"
)

func TestAskConsul(t *testing.T) {
	var next atomic.Pointer[string]
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := *next.Load()
		if answer == "" { // it hangs
			<-r.Context().Done()
		}
		_, _ = io.WriteString(w, answer)
	}))
	defer consul.Close()
	client, err := api.NewClient(&api.Config{Address: consul.URL})
	if err != nil {
		t.Fatal(err)
	}
	p := &program.Program{Consul: &settings.Consul{Client: client}}
	for text, well := range map[string]bool{`"10.0.0.1:8300"`: true, `""`: false, "": false} {
		next.Store(&text)
		patience := 10 * time.Second
		if text == "" {
			patience = 50 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		if err := CheckConsul(ctx, p); (err == nil) != well {
			t.Errorf("Consul answers %q: %v, want that all is well: %v", text, err, well)
		}
		cancel()
	}
	p.Consul = nil
	if err := CheckConsul(t.Context(), p); err != nil {
		t.Errorf("without Consul: %v", err)
	}
}
