package diagnosis

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

var backupNow = time.Date(2026, 12, 24, 14, 17, 0, 0, time.UTC)

func TestParseBackup(t *testing.T) {
	const at = `"time":"2026-12-24T15:05:00+01:00"`
	for value, want := range map[string]string{
		`{` + at + `,"name":"\u001b[2J","keys":110005}`: "Last backup: 12 minutes ago, 110005 keys.",
		`{` + at + `,"keys":2,"in_consul":true}`:        "Last backup: 12 minutes ago, 2 keys. It lacks the keys that were in Consul.",
		`{"time":"2026-12-24T14:17:03Z","keys":1}`:      "Last backup: less than a second ago, 1 key.",

		``: "", `null`: "", `{}`: "", `[]`: "", `{"time":5}`: "",

		`{` + at + `,"keys":-1}`:                                  "",
		`{` + at + `,"name":"` + strings.Repeat("n", 5000) + `"}`: "",
		`{"time":"2026-12-25T14:05:00Z"}`:                         "",
		`{"time":"1969-01-01T00:00:00Z"}`:                         "",
	} {
		got := ""
		if b := ParseBackup([]byte(value), backupNow); b != nil {
			got = b.sentence(backupNow)
		}
		if got != want {
			t.Errorf("%.80s is shown as %q, want %q", value, got, want)
		}
	}
	s := Status{Backup: &Backup{Time: time.Now().Add(-5 * time.Hour), Keys: 7}}
	if text := s.Text(); !strings.Contains(text, "\nLast backup: 5 hours ago, 7 keys.\n") {
		t.Errorf("the status is\n%s", text)
	}
}

// A note that can't be encoded again would make /cluster fail.
func FuzzParseBackup(f *testing.F) {
	f.Add([]byte(`{"time":"2026-12-24T14:05:00+24:00","name":"n","keys":1}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		if _, err := json.Marshal(ParseBackup(value, backupNow)); err != nil {
			t.Error(err)
		}
	})
}
