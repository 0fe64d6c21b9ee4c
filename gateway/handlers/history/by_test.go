package history

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// lastDigit has a note for each number but 0, in which the client is the number's last digit.
type lastDigit struct{}

func (lastDigit) Get(_ context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	if key == record.WritersPrefix+"0000000000000000" {
		return record.Record{}, nil
	}
	return record.Record{Value: []byte(`{"client":"` + key[len(key)-1:] + `"}`)}, nil
}

func TestWhomALogNames(t *testing.T) {
	by := func(writer uint64, at int) record.Version {
		return record.Version{HLC: minute(at).HLC, Writer: writer}
	}
	f := &fake{since: noon, most: 2, lines: []asof.Line{
		{Key: "a", Version: by(1, 1)}, {Key: "a", Version: by(0, 2)},
		{Key: "a", Version: by(2, 3), Deleted: true},
		// The condition of 2 failed, and its ballot stored the value of 1 again.
		{Key: "again", Version: by(1, 1)}, {Key: "again", Version: by(2, 2), Origin: by(1, 1)},
		// The same, over a write of 3 that had reached only one replica.
		{Key: "lost", Version: by(1, 1)}, {Key: "lost", Version: by(3, 2)},
		{Key: "lost", Version: by(2, 3), Origin: by(1, 1)},
		{Key: "ttl", Version: by(1, 1), Expires: minute(2).Time().Unix()},
		{Key: "ttl", Version: by(2, 3), Deleted: true},
	}}
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	Mount(r, nil, f, Options{Notes: lastDigit{}})
	for path, want := range map[string]string{
		"a": "put1 put delete2", "again": "put1", "lost": "put1 put3 put", "ttl": "put1 expire",
		"again?values=9&since=" + minute(5).String(): "put1",
	} {
		var got []string
		for line := range strings.Lines(ask(r, "GET /log/"+path).Body.String()) {
			var l struct {
				Change string
				By     struct{ Client string }
			}
			if err := json.Unmarshal([]byte(line), &l); err != nil {
				t.Fatal(err, line)
			}
			got = append(got, l.Change+l.By.Client)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %s", path, got, want)
		}
	}
}
