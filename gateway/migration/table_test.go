package migration_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/migration"
	"ringkv/hashring/protocol/record"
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
		folders, err := migration.ParseFolders(strings.Split(flag, ","))
		if (err == nil && folders.String() != want) || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("migration.ParseFolders(%q) = %q, %v, want %q", flag, folders, err, want)
		}
	}
}

func TestMetaFitsIntoARegistration(t *testing.T) {
	var many ownership.Folders
	for i := range 200 {
		many = append(many, fmt.Sprintf("%03d/", i))
	}
	if a, b := many[1:].Meta(), many[:199].Meta(); len(a) > 512 || a == b {
		t.Errorf("two long flags are registered as %q and %q", a, b)
	}
}

func TestFlagHidesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "web/a", "ringkv/own")
		w.inConsul("2", "web/b")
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
		`{"format":1,"folders":{"` + strings.Repeat("x", 1000) + `":{}}}`: "delete it through a gateway of that version",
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
