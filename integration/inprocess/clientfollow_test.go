package inprocess_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/inprocess"
)

func decodeLimit(keys map[string]client.Entry) (int, error) {
	return strconv.Atoi(string(keys["app/limit"].Value))
}

func followLimit(t *testing.T, kv *client.Client, file string) *client.Config[int] {
	t.Helper()
	config, err := client.Follow(t.Context(), kv, "app/", file, decodeLimit)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

// expectLimit checks a configuration after a pause. stale is a part of the expected error, or empty for none.
func expectLimit(t *testing.T, config *client.Config[int], pause time.Duration, want int, stale string) {
	t.Helper()
	time.Sleep(pause)
	if got, err := config.Load(); got != want || (err == nil) != (stale == "") || !strings.Contains(fmt.Sprint(err), stale) {
		t.Errorf("Load = %d, %v; want %d, %q", got, err, want, stale)
	}
}

func TestFollowKeepsTheLastValidValueAndSaysWhenItIsStale(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		file := filepath.Join(t.TempDir(), "config")
		mustPut(t, kv, "app/limit", "1")
		config := followLimit(t, kv, file)
		expectLimit(t, config, 0, 1, "")
		mustPut(t, kv, "app/limit", "2")
		expectLimit(t, config, time.Second, 2, "")
		mustPut(t, kv, "app/limit", "many")
		expectLimit(t, config, time.Minute, 2, "invalid")
		expectLimit(t, followLimit(t, kv, file), 0, 2, "invalid")
		mustPut(t, kv, "app/limit", "3")
		expectLimit(t, config, time.Second, 3, "")

		c.Kill(t, "g1", "g2")
		expectLimit(t, config, time.Second, 3, "no gateway")
		var restarted *client.Config[int]
		within(t, 100*time.Millisecond, "a start without gateways", func() error {
			restarted = followLimit(t, clientOfBoth(t, c), file)
			return nil
		})
		expectLimit(t, restarted, 0, 3, "no gateway")
		c.Start(t, "g2")
		expectLimit(t, config, 8*time.Second, 3, "") // no key has changed
		expectLimit(t, restarted, 0, 3, "")

		reconnect := c.Isolate(t, "g2")
		within(t, 3*time.Second, "a start beside a hung gateway", func() error {
			restarted = followLimit(t, clientOf(t, c, c.Address(t, "g2")), file)
			return nil
		})
		expectLimit(t, restarted, 0, 3, "no gateway has responded")
		expectLimit(t, config, 30*time.Second, 3, "ringkv: ")
		reconnect()
		expectLimit(t, config, time.Minute, 3, "")
	})
}

func TestFollowReplacesAPrivateFile(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		dir := filepath.Join(t.TempDir(), "state")
		file := filepath.Join(dir, "config")
		if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(file, []byte("{corrupt"), 0o644)); err != nil {
			t.Fatal(err)
		}
		reader, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		mustPut(t, kv, "app/limit", "1")
		config := followLimit(t, kv, file)
		if text, _ := io.ReadAll(reader); string(text) != "{corrupt" {
			t.Errorf("the old file was overwritten with %s", text)
		}
		first, err := os.Stat(file)
		if files, _ := os.ReadDir(dir); err != nil || first.Mode() != 0o600 || len(files) != 1 {
			t.Fatalf("the directory has %v, and the file is %v, %v", files, first, err)
		}

		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		mustPut(t, kv, "app/limit", "2")
		expectLimit(t, config, time.Second, 2, "can't be saved")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		expectLimit(t, config, 11*time.Second, 2, "")
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
	})
}

func TestFollowSavesAKeyWhoseExpiryTimeIsInMilliseconds(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		if _, err := kv.Update(t.Context(), "app/limit", func(e *client.Entry) error {
			e.Value, e.Expires = []byte("1"), time.Unix(time.Now().UnixMilli(), 0)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "config")
		expectLimit(t, followLimit(t, kv, file), 0, 1, "")
		c.Kill(t, "g1", "g2")
		expectLimit(t, followLimit(t, kv, file), 0, 1, "no gateway")
	})
}

func TestFollowIgnoresTheRenewalsOfALeader(t *testing.T) {
	withGateways(t, func(t *testing.T, _ *inprocess.Cluster, kv *client.Client) {
		campaign(t, kv, "a").awaitTerm(t, time.Second)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		calls := 0
		config, err := client.Follow(ctx, kv, "jobs/", "", func(map[string]client.Entry) (int, error) {
			calls++
			return calls, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		expectLimit(t, config, time.Minute, 1, "")
		stop()
		expectLimit(t, config, time.Second, 1, "canceled")
	})
}

func TestFollowStartsOnlyWithAValidValue(t *testing.T) {
	withGateways(t, func(t *testing.T, c *inprocess.Cluster, kv *client.Client) {
		// Later releases must read this.
		const saved = `{"Folder":"app/","Keys":{"app/limit":{"Key":"app/limit","Value":"Nw==","Version":"1"}}}`
		dir := t.TempDir()
		fails := func(folder, file, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := client.Follow(ctx, kv, folder, filepath.Join(dir, file), decodeLimit); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("Follow(%s, %s) = %v, want %q", folder, file, err, want)
			}
		}
		fails("app/", "new", "invalid")
		mustPut(t, kv, "app/limit", "1")
		fails("app/", "missing/new", "can't be saved")
		fails("app", "new", "ends in a slash")

		c.Kill(t, "g1", "g2")
		for name, text := range map[string]string{"valid": saved, "cut": saved[:60], "invalid": strings.Replace(saved, "Nw", "eA", 1)} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		expectLimit(t, followLimit(t, kv, filepath.Join(dir, "valid")), 0, 7, "no gateway")
		fails("other/", "valid", "no gateway")
		for _, file := range []string{"new", "cut", "invalid"} {
			fails("app/", file, "no gateway")
		}
	})
}
