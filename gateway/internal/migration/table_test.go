package migration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

func TestParseFolders(t *testing.T) {
	for flag, want := range map[string]string{
		"web/,app/db/,app/,app/": "app/,web/",
		"app/,*":                 "*",
		"app/,app-x/,app/x/":     "app-x/,app/",
		"app":                    "ends in a slash",
		"app/*":                  "ends in a slash",
		"":                       "ends in a slash",
		"/":                      "can list",
		"a//b/":                  "can list",
		"a/../":                  "can list",
		"\xff/":                  "can list",
		"ringkv/x/":              "never moves",
		".ringkv/":               "never moves",
	} {
		folders, err := ParseFolders(strings.Split(flag, ","))
		if err == nil && folders.String() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("ParseFolders(%q) = %q, %v, want %q", flag, folders, err, want)
		}
	}
}

func TestMetaFitsIntoARegistration(t *testing.T) {
	var many Folders
	for i := range 200 {
		many = append(many, fmt.Sprintf("%03d/", i))
	}
	if a, b := many[1:].Meta(), many[:199].Meta(); len(a) > 512 || a == b {
		t.Errorf("two long flags are registered as %q and %q", a, b)
	}
}

func TestFlagHidesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "web/a", "ringkv/own", "locks/a")
		g := w.gateway("*")
		if text := g.want("GET /v1/kv/x", http.StatusInternalServerError, "not_ready").Body.String(); strings.Contains(text, "web") {
			t.Errorf("any client learns the name of a key: %s", text)
		}
		g.want("GET /folders", http.StatusServiceUnavailable, "would hide", "web/a")
		g.want("PUT /kv/app/a 1", http.StatusServiceUnavailable, "would hide")
		g.wantValue("ringkv/own", "1")

		narrow := w.lazyGateway("app/")
		narrow.wantValue("web/a", "1")
		narrow.ok("PUT /v1/kv/app/a 1")
		narrow.ok(adoptApp)
		narrow.ok("DELETE /v1/kv/web/a")
		g.wantValue("app/a", "1") // an adopted folder is no obstacle to a wider flag
	})
}

func TestForeignTableIsNeverReplaced(t *testing.T) {
	for value, want := range map[string]string{
		`hello`:        "delete it through a gateway of that version",
		`{"format":1}`: "delete it through a gateway of that version",
		`{"format":2}`: "upgrade this gateway",
	} {
		inWorld(t, func(w *world) {
			w.inRingkv(value, record.FoldersKey)
			w.gateway("*").want("GET /kv/a", http.StatusServiceUnavailable, want)
			if rec := w.nodes.Held(record.FoldersKey); string(rec.Value) != value {
				t.Errorf("%s was replaced by %s", value, rec.Value)
			}
		})
	}
}

func FuzzDecodeTable(f *testing.F) {
	f.Add(`{"format":1,"folders":{"":{"in":"consul","turn":0,"since":"2026-12-21T09:00:00Z"},`+
		`"app/":{"in":"ringkv","turn":1,"consul_index":812}},`+
		`"move":{"id":"x","folder":"web/","to":"ringkv","step":"closed","hold":"5s"}}`, "app/a")
	f.Add(`{"format":1,"folders":{"/":{"in":"ringkv"},"ringkv/x/":{"in":"consul"}}}`, "ringkv/x/a")
	f.Add(`{"format":1,"folders":{"a":{}},"move":{}}`, "")
	f.Add(`null`, "/")
	f.Fuzz(func(t *testing.T, value, key string) {
		rec := record.Record{Version: record.Version{HLC: 1}, Value: []byte(value)}
		decoded, err := decodeTable(rec)
		if err != nil {
			if p := httpapi.ProblemOf(err); p.Outcome != httpapi.NotReady || len(p.Detail) > 400 {
				t.Fatalf("%q is refused as %v: %s", value, p.Outcome, p.Detail)
			}
			return
		}
		l := newLayout(decoded, Folders{""})
		in, at := l.storeOf(key), l.locate([]span{{key, true}})
		if !in.valid() || in == inConsul && (!at.consul || inAny(fixed, key)) ||
			in == inRingkv && !at.ringkv {
			t.Fatalf("with %q, the key %q is in %q, and its prefix at %+v", value, key, in, at)
		}
		if rec.Value, err = json.Marshal(decoded); err == nil { // it fails for some time zones
			if _, err := decodeTable(rec); err != nil {
				t.Fatalf("%q was written back as %q: %v", value, rec.Value, err)
			}
		}
	})
}
