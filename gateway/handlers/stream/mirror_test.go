package stream

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

func TestWhatAMirrorIsTold(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
			"all": {"a/": consulacl.Read, "a/hidden/": ""}}))
		g.Seed(record.Record{Key: "a/leader", Value: []byte("1"), Lock: &record.Lock{Session: "s", Delete: true}})
		g.checkpoints = func(context.Context) ([]checkpoint.Checkpoint, error) {
			return []checkpoint.Checkpoint{{Exclude: []string{"a/"}}, {Folder: "a/hidden/", Partial: true}, {Folder: "a/in/"},
				{Folder: "a/old/", Promoted: true}, {Folder: "b/"}}, nil
		}
		for query, isTold := range map[string]bool{"paged&token=all": true, "paged&snapshot&token=all": true,
			"snapshot&token=all": false} {
			body, err := io.ReadAll(g.watch("a/?once&" + query).body)
			for _, text := range []string{`"ends_with_session":true`, `"source"`,
				`"copies":[{"partial":true},{"subfolder":"in/"}]`} {
				if err != nil || strings.Contains(string(body), text) != isTold {
					t.Errorf("?%s has %s: %v, want %v (%v):\n%s", query, text, !isTold, isTold, err, body)
				}
			}
		}
		g.watch("a/leader?single&paged&token=all").wantRefusal(400, "paged is for a folder")
	})
}

// An earlier mirror takes a step just before each read of its checkpoint.
func TestABatchHasAllThatItsCopiesVouchFor(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.checkpoints = func(context.Context) ([]checkpoint.Checkpoint, error) {
			now := time.Now().UTC()
			g.put("a/time", now.Format(time.RFC3339Nano))
			return []checkpoint.Checkpoint{{Folder: "a/", Time: now}}, nil
		}
		c, value, source := g.watch("a/?paged&heartbeat=1s"), "none", ""
		for told := 0; told < 3; {
			line, err := c.body.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			switch _, rest, isValue := strings.Cut(line, `"value":"`); {
			case isValue:
				value, _, _ = strings.Cut(rest, `"`)
			case strings.HasPrefix(line, `{"source"`):
				source = line
			case strings.HasPrefix(line, `{"cursor"`) && !strings.Contains(line, `"partial"`):
				told++
				if !strings.Contains(source, value) {
					t.Errorf("the copy has the step of %s, and gets %s", value, source)
				}
			}
		}
	})
}
