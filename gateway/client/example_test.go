package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/client"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return result
}

func ExampleFromEnv() {
	env := map[string]string{"RINGKV_GATEWAY": "kv1,kv2:8002"}
	kv := must(client.FromEnv(func(name string) string { return env[name] })) // usually os.Getenv
	fmt.Println(kv.Address)
	// Output: http://kv1:8001,http://kv2:8002
}

func ExampleFromRenamedEnv() {
	env := map[string]string{"STAGING_RINGKV_GATEWAY": "staging"}
	kv := must(client.FromRenamedEnv(func(name string) string { return env[name] },
		func(name string) string { return "STAGING_" + name }))
	fmt.Println(kv.Address)
	// Output: http://staging:8001
}

func ExampleClient_Clone() {
	kv := &client.Client{Address: "kv1:8001,kv2:8001", Token: "reader"}
	admin := kv.Clone()
	admin.Token = "admin"
	fmt.Println(kv.Token, admin.Token, admin.Address)
	// Output: reader admin kv1:8001,kv2:8001
}

func ExampleClient_Get() {
	kv := must(client.FromEnv(os.Getenv))
	_, _, err := kv.Get(context.Background(), "missing")
	fmt.Println(errors.Is(err, client.ErrNotFound))
	// Output: true
}

func ExampleClient_Put() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	written := must(kv.Put(ctx, "greeting", []byte("hello")))
	value, version, err := kv.Get(ctx, "greeting")
	fmt.Println(string(value), version == written, err)
	// Output: hello true <nil>
}

func ExampleClient_Delete() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "maintenance", nil))
	fmt.Println(kv.Delete(ctx, "maintenance"))
	_, _, err := kv.Get(ctx, "maintenance")
	fmt.Println(errors.Is(err, client.ErrNotFound))
	// Output:
	// <nil>
	// true
}

func ExampleClient_Update() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "hosts", []byte("db1")))
	must(kv.Update(ctx, "hosts", func(e *client.Entry) error {
		e.Value = append(e.Value, ",db2"...)
		return nil
	}))
	value, _, err := kv.Get(ctx, "hosts")
	fmt.Println(string(value), err)
	// Output: db1,db2 <nil>
}

func ExampleClient_List() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "db/host", []byte("db1")))
	must(kv.Put(ctx, "db/pool/size", []byte("20")))
	for _, e := range must(kv.List(ctx, "db/")) {
		fmt.Printf("%s=%s\n", e.Key, e.Value)
	}
	// Output:
	// db/host=db1
	// db/pool/size=20
}

func ExampleClient_ListPage() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "users/anna", nil))
	must(kv.Put(ctx, "users/ben", nil))
	first := must(kv.ListPage(ctx, "users/", url.Values{"limit": {"1"}}))
	second := must(kv.ListPage(ctx, "users/", url.Values{"limit": {"1"}, "after": {first.Next}}))
	fmt.Println(first.Keys[0].Key, second.Keys[0].Key)
	// Output: users/anna users/ben
}

func ExampleClient_Watch() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "light/color", []byte("red")))
	err := kv.Watch(ctx, "light/", func(keys map[string]client.Entry) error {
		color := string(keys["light/color"].Value)
		fmt.Println(color)
		if color == "green" {
			return errors.New("seen enough")
		}
		_, err := kv.Put(ctx, "light/color", []byte("green"))
		return err
	})
	fmt.Println(err)
	// Output:
	// red
	// green
	// seen enough
}

func ExampleClient_Stream() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "feed/a", []byte("1")))
	err := kv.Stream(ctx, "feed/", func(batch []json.RawMessage) error {
		var last struct{ Keys int }
		if err := json.Unmarshal(batch[len(batch)-1], &last); err != nil {
			return err
		}
		return fmt.Errorf("the first batch has %d key", last.Keys)
	})
	fmt.Println(err)
	// Output: the first batch has 1 key
}

func ExampleClient_Do() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "motd", []byte("welcome")))
	resp := must(kv.Do(ctx, client.Request{Path: "/kv/", Key: "motd", Query: url.Values{"raw": {""}}}))
	defer resp.Body.Close()
	fmt.Println(string(must(io.ReadAll(resp.Body))))
	// Output: welcome
}

func ExampleClient_Apply() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	version := must(kv.Put(ctx, "queue/waiting/1", []byte("send mail")))
	take := func(worker string) error {
		_, err := kv.Apply(ctx,
			client.Change{Key: "queue/waiting/1", Version: version, Delete: true},
			client.Change{Key: "queue/" + worker + "/1", Value: []byte("send mail"), TTL: time.Minute})
		return err
	}
	fmt.Println(take("a"))
	fmt.Println(errors.Is(take("b"), client.ErrConflict))
	// Output:
	// <nil>
	// true
}

func ExampleWithReason() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	must(kv.Put(client.WithReason(ctx, "ticket 4711"), "pool", []byte("20")))

	resp := must(kv.Do(ctx, client.Request{Path: "/log/", Key: "pool"}))
	defer resp.Body.Close()
	var change struct{ Reason string }
	err := json.NewDecoder(resp.Body).Decode(&change)
	fmt.Println(change.Reason, err)
	// Output: ticket 4711 <nil>
}

func ExampleClient_Lead() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	work := func(ctx context.Context, _ *client.Leader) error {
		name, _, err := kv.Get(ctx, "cron/leader")
		fmt.Printf("%s is the leader\n", name)
		return err
	}
	err := client.ErrNotLeader
	for errors.Is(err, client.ErrNotLeader) {
		err = kv.Lead(ctx, "cron/leader", "host-a", 15*time.Second, work)
	}
	fmt.Println(err)
	// Output:
	// host-a is the leader
	// <nil>
}

func ExampleLeader_Apply() {
	ctx, kv := context.Background(), must(client.FromEnv(os.Getenv))
	var former *client.Leader
	fmt.Println(kv.Lead(ctx, "billing/leader", "host-a", 15*time.Second, func(ctx context.Context, l *client.Leader) error {
		former = l
		_, err := l.Apply(ctx, client.Change{Key: "billing/" + l.Term, Value: []byte("started")})
		return err
	}))
	_, err := former.Apply(ctx, client.Change{Key: "billing/late"})
	fmt.Println(err)
	// Output:
	// <nil>
	// ringkv: this program is no longer the leader
}

func ExampleFollow() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	kv := must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "shop/limit", []byte("40")))
	dir := must(os.MkdirTemp("", "shop"))
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "config.json")

	decode := func(keys map[string]client.Entry) (int, error) { return strconv.Atoi(string(keys["shop/limit"].Value)) }
	fmt.Println(must(client.Follow(ctx, kv, "shop/", file, decode)).Load())

	// A later start, after somebody has stored an invalid value.
	must(kv.Put(ctx, "shop/limit", []byte("many")))
	fmt.Println(must(client.Follow(ctx, kv, "shop/", file, decode)).Load())
	// Output:
	// 40 <nil>
	// 40 ringkv: the configuration in "shop/" is invalid: strconv.Atoi: parsing "many": invalid syntax
}

func ExampleConfig_Load() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	kv := must(client.FromEnv(os.Getenv))
	must(kv.Put(ctx, "web/upstreams", []byte("a b")))
	config := must(client.Follow(ctx, kv, "web/", "", func(keys map[string]client.Entry) ([]string, error) {
		return strings.Fields(string(keys["web/upstreams"].Value)), nil
	}))

	upstreams, stale := config.Load() // on each use: it sends no request
	if stale != nil {
		log.Printf("the configuration may be outdated: %v", stale)
	}
	fmt.Println(upstreams)
	// Output: [a b]
}
