// Scheduler runs numbered jobs while it is the leader, and prints what it does. Its arguments are its name, its TTL and the
// file of its configuration.
//
// It is careless on purpose, so that only the fence keeps a job from running twice: it counts in memory, each term has its
// own keys, and it goes on after its context has ended.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"ringkv/gateway/client"
)

func main() {
	name, file := os.Args[1], os.Args[3]
	ttl, err := time.ParseDuration(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	kv, err := client.FromEnv(os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config, err := client.Follow(running, kv, "app/config/", file, func(keys map[string]client.Entry) (time.Duration, error) {
		return time.ParseDuration(string(keys["app/config/interval"].Value))
	})
	if err != nil {
		log.Fatal(err)
	}
	interval, stale := config.Load()
	fmt.Printf("started with %v, stale: %v\n", interval, stale != nil)
	for running.Err() == nil {
		err := kv.Lead(running, "app/leader", name, ttl, func(_ context.Context, l *client.Leader) error {
			return runJobs(running, kv, l, config)
		})
		if running.Err() == nil && !errors.Is(err, client.ErrNotLeader) {
			log.Fatal(err)
		}
	}
}

func runJobs(ctx context.Context, kv *client.Client, l *client.Leader, config *client.Config[time.Duration]) error {
	done, err := kv.List(ctx, "app/runs/")
	for ; err != nil && ctx.Err() == nil; done, err = kv.List(ctx, "app/runs/") {
		time.Sleep(100 * time.Millisecond)
	}
	next := 0
	if len(done) > 0 {
		if _, err := fmt.Sscanf(done[len(done)-1].Key, "app/runs/%d", &next); err != nil {
			return err
		}
		next++
	}
	for ctx.Err() == nil {
		key := fmt.Sprintf("app/runs/%07d/%s", next, l.Term)
		// By a clock that is a day behind, this TTL would have passed.
		switch _, err := l.Apply(ctx, client.Change{Key: key, TTL: 12 * time.Hour}); {
		case err == nil, errors.Is(err, client.ErrConflict): // an attempt with an unknown outcome has been committed
			fmt.Println("ran", key)
			next++
		case errors.Is(err, client.ErrNotLeader):
			fmt.Println("fenced")
			return err
		}
		interval, _ := config.Load()
		time.Sleep(interval)
	}
	return nil
}
