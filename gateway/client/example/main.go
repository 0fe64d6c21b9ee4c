// Example reads a key, updates it, and follows its folder.
package main

import (
	"context"
	"log"
	"os"

	"ringkv/gateway/client"
)

func main() {
	kv, err := client.FromEnv(os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	hosts, _, err := kv.Get(ctx, "app/hosts") // errors.Is(err, client.ErrNotFound) if it has no value
	log.Printf("read %q, error: %v", hosts, err)
	if _, err := kv.Update(ctx, "app/hosts", func(e *client.Entry) error {
		e.Value = append(e.Value, "db1;"...)
		return nil
	}); err != nil {
		log.Fatal(err)
	}
	log.Fatal(kv.Watch(ctx, "app/", func(keys map[string]client.Entry) error {
		log.Printf("%d keys, hosts: %q", len(keys), keys["app/hosts"].Value)
		return nil
	}))
}
