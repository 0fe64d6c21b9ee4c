package webui

import (
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/httpapi"
)

func newRouter(t *testing.T, o Options) *httpapi.Router {
	t.Helper()
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err := Mount(r, o); err != nil {
		t.Fatal(err)
	}
	return r
}

func get(h http.Handler, path string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest("GET", path, nil)
	r.RemoteAddr, r.Host = "127.0.0.1:1", "kv.example.com" // as through a proxy
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

const browser = "Accept: text/html,application/xhtml+xml,*/*;q=0.8"

// Every file is referenced, and is served with a Content-Type and a Content Security Policy.
func TestPageIsComplete(t *testing.T) {
	r := newRouter(t, Options{ID: "gw-1", Version: "v1"})
	index := get(r, "/?key=a", browser)
	if index.Code != 200 || !strings.Contains(index.Body.String(), "gw-1") {
		t.Fatalf("GET / = %d %s", index.Code, index.Body)
	}
	if w := get(r, "/", "Accept: */*"); w.Code != 404 {
		t.Errorf("GET / of curl = %d, want it left to others", w.Code)
	}
	if w := get(r, "/page/nothing.js"); w.Code != 404 || strings.Contains(w.Body.String(), "<") {
		t.Errorf("GET of a file that isn't there = %d %s", w.Code, w.Body)
	}
	files, err := fs.Glob(embedded, "files/*")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	all := index.Body.String()
	for _, file := range files {
		path := "/page/" + strings.TrimPrefix(file, "files/")
		w := get(r, path)
		h := w.Header()
		if w.Code != 200 || h.Get("Content-Type") == "" || h.Get("X-Content-Type-Options") != "nosniff" ||
			!strings.Contains(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("GET %s = %d %v", path, w.Code, h)
		}
		if again := get(r, path, "If-None-Match: "+h.Get("ETag")); again.Code != 304 {
			t.Errorf("GET %s again = %d, want 304", path, again.Code)
		}
		all += w.Body.String()
	}
	for _, file := range files {
		if name := strings.TrimPrefix(file, "files/"); !strings.Contains(all, "/"+name+`"`) &&
			!strings.Contains(all, "/"+name+`'`) {
			t.Errorf("nothing refers to %s", name)
		}
	}
	for _, never := range []string{"innerHTML", `="/`, "fetch('/", "https://"} {
		if strings.Contains(all, never) {
			t.Errorf("the page has %s: text would become HTML, or an address not be relative", never)
		}
	}
}

func TestLabel(t *testing.T) {
	for label, want := range map[string]string{"": "<html lang=\"en\">", "Production eu": `"red"`,
		"Staging": `"violet"`, "<b>": "&lt;b&gt;"} {
		got := get(newRouter(t, Options{Label: label}), "/", browser).Body.String()
		if !strings.Contains(got, want) {
			t.Errorf("the page of %q lacks %s:\n%s", label, want, got)
		}
	}
	for label, valid := range map[string]bool{
		"": true, "Staging": true, "Größe 東": true, strings.Repeat("é", 40): true,
		"a\nb": false, "a\u202eb": false, "\xff": false, strings.Repeat("a", 41): false,
	} {
		if err := CheckLabel(label); (err == nil) != valid {
			t.Errorf("CheckLabel(%q) = %v", label, err)
		}
	}
}
