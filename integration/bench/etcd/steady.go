package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var errWrongAnswer = errors.New("wrong answer")

// runSteady sends requests until standard input ends, over one connection to each of addrs. The first line of the input
// has the keys or prefixes. For each further line, it prints how many requests were answered, and how many have failed.
func runSteady(addrs []string) error {
	input := bufio.NewReader(os.Stdin)
	line, err := input.ReadString('\n')
	subjects := strings.Fields(line)
	if err != nil || len(subjects) == 0 || len(addrs) == 0 {
		return errors.Join(errors.New("-steady needs addresses, and a line of keys on standard input"), err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	var sent, answered, failed atomic.Int64
	for _, addr := range addrs {
		c, err := clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{addr}, Logger: zap.NewNop()})
		if err != nil {
			return err
		}
		for range *clients / len(addrs) {
			running.Go(func() {
				for ctx.Err() == nil {
					switch err := checkedRequest(ctx, c, subjects[int(sent.Add(1))%len(subjects)]); {
					case err == nil:
						answered.Add(1)
					case errors.Is(err, errWrongAnswer):
						cancel(err)
					default:
						failed.Add(1)
						time.Sleep(100 * time.Millisecond) // as the benchmark's own client does
					}
				}
			})
		}
	}
	for lines := bufio.NewScanner(input); lines.Scan() && ctx.Err() == nil; {
		fmt.Println(answered.Load(), failed.Load())
	}
	return context.Cause(ctx)
}

func checkedRequest(ctx context.Context, c *clientv3.Client, subject string) error {
	var options []clientv3.OpOption
	want := 1
	switch *what {
	case "put":
		_, err := c.Put(ctx, subject, fmt.Sprintf("%s%016x", strings.Repeat("v", *size-16), rand.Uint64()))
		return err
	case "list":
		options, want = append(options, clientv3.WithPrefix()), *keys
	}
	found, err := c.Get(ctx, subject, options...)
	if err == nil && (len(found.Kvs) != want || len(found.Kvs[0].Value) != *size) {
		return fmt.Errorf("%w for %s: %v", errWrongAnswer, subject, found.Kvs)
	}
	return err
}
