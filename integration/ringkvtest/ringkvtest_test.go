package ringkvtest_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/ringkvtest"
)

func TestEachMethodOfTheClientWorksAtOnce(t *testing.T) {
	began := time.Now()
	ctx, kv := t.Context(), ringkvtest.Start(t)
	took := time.Since(began)
	t.Logf("the start has taken %v", took)
	if took > tier.Limit(500*time.Millisecond, time.Minute) {
		t.Error("that is too long")
	}
	kv.ShouldRetry = func(err *client.Error) bool {
		if err.Retryable {
			t.Errorf("the cluster isn't ready: %v", err)
		}
		return false
	}
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	version, err := kv.Put(ctx, "app/a", []byte("1"))
	check(nil, err)
	check(kv.Update(ctx, "app/a", func(e *client.Entry) error { e.Value = append(e.Value, '2'); return nil }))
	check(kv.Apply(ctx, client.Change{Key: "app/b"}, client.Change{Key: "app/c", TTL: time.Minute}))
	check(nil, kv.Delete(ctx, "app/b"))
	check(nil, kv.Lead(ctx, "leader", "me", 15*time.Second, func(ctx context.Context, l *client.Leader) error {
		_, err := l.Apply(ctx, client.Change{Key: "app/d"})
		return err
	}))
	if value, _, err := kv.Get(ctx, "app/a"); string(value) != "12" {
		t.Errorf("Get = %q, %v", value, err)
	}
	if all, err := kv.List(ctx, "app/"); len(all) != 3 {
		t.Errorf("List = %v, %v", all, err)
	}
	config, err := client.Follow(ctx, kv, "app/", filepath.Join(t.TempDir(), "config"),
		func(keys map[string]client.Entry) (int, error) { return len(keys), nil })
	check(nil, err)
	if keys, err := config.Load(); keys != 3 || err != nil {
		t.Errorf("Load = %d, %v", keys, err)
	}
	past, err := kv.Do(ctx, client.Request{Path: "/at/" + version + "/kv/", Key: "app/a"})
	check(nil, err)
	past.Body.Close()
}

func TestEachClusterIsEmptyAndOutlastsTheCleanupsOfItsTest(t *testing.T) {
	var addresses []string
	for range 2 {
		t.Run("", func(t *testing.T) {
			kv := ringkvtest.Start(t)
			addresses = append(addresses, kv.Address)
			if _, _, err := kv.Get(t.Context(), "k"); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("Get = %v", err)
			}
			t.Cleanup(func() {
				if _, err := kv.Put(context.Background(), "k", nil); err != nil {
					t.Error(err)
				}
			})
		})
	}
	for _, address := range addresses {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			t.Errorf("%s outlasts its test", address)
		}
	}
}
