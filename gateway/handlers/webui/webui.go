// Package webui is the gateway's web UI, served at / to browsers. Below the cluster status it has two views: the keys,
// with search, editing and history, and the cluster, with its nodes and its load. It has no API of its own. The
// scripts use the gateway's, and Go only serves the files. Start reading at files/main.js:
//
//	files/main.js          startup and navigation; title.js names the tab
//	files/keyboard.js      shortcuts; focus.js keeps the focus on the page
//	files/dom.js           buttons, confirmations, and text with invisible characters
//	files/api.js           requests and errors; token.js keeps the ACL token
//	files/follow.js        polling for the open folder and key; pause.js stops all updates
//	files/cluster.js       status summary, problems, nodes             /cluster
//	files/rollouts.js      running rollouts; abort.js aborts one       /rollouts
//	files/mirrors.js       mirrored folders and their lag              /mirrors
//	files/ring.js          the drawing of the ring
//	files/traffic.js       request rate, p50 and p99 latency           /traffic
//	files/top.js           the busiest keys, folders and clients       /top
//	files/folder.js        the key list                                /v1/kv/?keys
//	files/search.js        search in names and values                  /v1/kv/?keys, /list/
//	files/deletefolder.js  deleting a folder, and undoing that         /list/, /apply/, /undo/
//	files/recent.js        a folder's changes; recentlog.js finds them /log/?changed
//	files/key.js           one key and its replicas                    /ring/owners
//	files/value.js         its value; code.js numbers the lines        /kv/
//	files/encoding.js      its text, also if that isn't UTF-8
//	files/compare.js       its difference from another key             /kv/
//	files/lock.js          the holder of its lock                      /v1/session/info/
//	files/create.js        with edit.js and delete.js: the writes      /kv/, /apply/
//	files/consequences.js  what else a write does, for confirmations   /history-room
//	files/syntax.js        whether a new value is broken               /syntax/
//	files/place.js         the reader's place in a long value; indent.js has the editor's keys
//	files/history.js       its changes                                 /log/
//	files/change.js        one change, in either list                  /at/
//	files/restore.js       undoing it; undoall.js undoes a burst       /undo/
//	files/bursts.js        which changes are one row; heartbeats.js finds those that repeat
//	files/reason.js        the reason for a change, and its field
//	files/diffview.js      every comparison; diff.js is the algorithm
//
// All URLs are relative, so that the page also works below a path of a reverse proxy. Keys and values
// are untrusted: they only ever become text nodes, which the Content Security Policy enforces.
package webui

import (
	"bytes"
	"embed"
	"fmt"
	"hash/fnv"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"ringkv/gateway/httpapi"
)

//go:embed index.html files
var embedded embed.FS

// Options describe the gateway in the page's header.
type Options struct {
	Label   string // name of the cluster, such as Staging; empty for none
	ID      string
	Version string
}

// Mount adds the page to r. The files contain no keys or values, so they need no authentication.
// Requests for / that don't accept HTML are left to other handlers. A browser whose token would be rejected for
// plain HTTP is redirected to HTTPS, before it can send one.
func Mount(r *httpapi.Router, o Options) error {
	t, err := template.ParseFS(embedded, "index.html")
	if err != nil {
		return err
	}
	var index bytes.Buffer
	if err := t.Execute(&index, struct {
		Options
		Colour string
	}{o, colour(o.Label)}); err != nil {
		return err
	}
	r.Open.Rest("page", isForBrowser, func(w http.ResponseWriter, req *http.Request) error {
		w.Header().Set("Vary", "Accept")
		if r.RequiresHTTPS(req) {
			return redirectToHTTPS(w, req)
		}
		return serve(w, req, "index.html", index.Bytes())
	})
	r.Open.Get(filesPath, func(w http.ResponseWriter, r *http.Request) error {
		text, err := fs.ReadFile(embedded, "files/"+strings.TrimPrefix(r.URL.Path, filesPath))
		if err != nil {
			return &httpapi.Problem{Outcome: httpapi.NotFound, Detail: "the page has no such file"}
		}
		return serve(w, r, r.URL.Path, text)
	})
	return nil
}

const filesPath = "/page/"

func isForBrowser(r *http.Request) bool {
	return r.URL.Path == "/" && (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		strings.Contains(r.Header.Get("Accept"), "text/html")
}

// contentSecurityPolicy restricts the page to its own origin. Trusted Types keep scripts from parsing
// strings as HTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; " +
	"img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; " +
	"frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// serve sends one file of the page. Browsers revalidate it by its ETag on every load.
func serve(w http.ResponseWriter, r *http.Request, name string, text []byte) error {
	hash := fnv.New64a()
	_, _ = hash.Write(text) // never fails
	h := w.Header()
	h.Set("Content-Type", contentTypes[path.Ext(name)])
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", fmt.Sprintf(`"%x"`, hash.Sum64()))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(text))
	return nil
}

// contentTypes replaces package mime, whose results depend on the machine.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}
