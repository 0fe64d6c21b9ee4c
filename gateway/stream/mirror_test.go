package stream

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/access/accesstest"
	"ringkv/gateway/checkpoint"
	"ringkv/gateway/record"
)

func TestWhatAMirrorIsTold(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.router.Access = accesstest.Start(t, "none", accesstest.NewConsul(map[string]accesstest.Rules{
			"all": {"a/": access.Read, "a/hidden/": ""}, "some": {"a/": access.Read, "a/leader": ""}}))
		g.Seed(record.Record{Key: "a/leader", Value: []byte("1"), Lock: &record.Lock{Session: "s", Delete: true}})
		g.checkpoints = func(context.Context) ([]checkpoint.Checkpoint, error) {
			return []checkpoint.Checkpoint{{Exclude: []string{"a/"}}, {Folder: "a/hidden/", Partial: true}, {Folder: "a/in/"},
				{Folder: "a/old/", Promoted: true}, {Folder: "b/"}}, nil
		}
		for query, isTold := range map[string]bool{"mirror&token=all": true, "mirror&token=some": false,
			"snapshot&token=all": false} {
			body, err := io.ReadAll(g.watch("a/?once&" + query).body)
			for _, text := range []string{`"ends_with_session":true`, `"source"`,
				`"copies":[{"partial":true},{"subfolder":"in/"}]`} {
				if err != nil || strings.Contains(string(body), text) != isTold {
					t.Errorf("?%s has %s: %v, want %v (%v):\n%s", query, text, !isTold, isTold, err, body)
				}
			}
		}
		g.watch("a/leader?single&mirror&token=all").wantRefusal(400, "mirror is for a folder")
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
		c, value := g.watch("a/?mirror&heartbeat=1s"), "none"
		for told := 0; told < 3; {
			line, err := c.body.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			if _, rest, isValue := strings.Cut(line, `"value":"`); isValue {
				value, _, _ = strings.Cut(rest, `"`)
			} else if strings.HasPrefix(line, `{"source"`) {
				told++
				if !strings.Contains(line, value) {
					t.Errorf("the copy has the step of %s, and gets %s", value, line)
				}
			}
		}
	})
}
