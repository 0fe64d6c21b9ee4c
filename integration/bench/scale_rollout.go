//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"
)

// rollout measures what a fleet's rollout costs the nodes.
func (s *scale) rollout(ctx context.Context) error {
	l, machines := folders(1, 200), sized(s, 500, 2)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	consul, list := d.consul.client(ctx), "/v1/kv/"+l.folder(0)+"?recurse"
	defer consul.close()
	var targets []*watched
	var answers atomic.Int64
	for i := range machines {
		if _, err := consul.do("PUT", "/v1/catalog/register", fmt.Sprintf(`{"Node":"m%d","Address":"127.0.0.1",`+
			`"Service":{"Service":"web"},"Check":{"Name":"up","ServiceID":"web","Status":"passing"}}`, i)); err != nil {
			return err
		}
		targets = append(targets, &watched{clients: []endpoint{d.endpoint}, reader: func(c *client) func() (uint64, error) {
			return func() (uint64, error) { // unlike client.watch, this accepts the same index again
				defer answers.Add(1)
				_, err := c.entries(fmt.Sprint("/as/m", i, list, "&index=", c.index), l.each)
				return 0, err
			}
		}})
	}
	sentFor := func(do func() error) (float64, error) {
		before, errBefore := d.sumMetric(ctx, bytesFromNode)
		err := do()
		after, errAfter := d.sumMetric(ctx, bytesFromNode)
		return after - before, errors.Join(errBefore, err, errAfter)
	}
	oneList, err := sentFor(func() error { _, err := d.get(ctx, list); return err })
	config := filepath.Join(d.dir, "config")
	if err := errors.Join(err, os.Mkdir(config, 0o700),
		os.WriteFile(filepath.Join(config, path.Base(l.key(0, 0))), []byte("new"), 0o600)); err != nil {
		return err
	}
	w, err := startWatchers(ctx, targets...)
	defer w.stop()
	if err != nil {
		return err
	}
	sent, err := sentFor(func() error {
		_, err := d.ringkv(ctx, "apply", "-yes", "-rollout=web", "-hold=1s", "-consul="+d.consul.addr, config, l.folder(0))
		d.servers().Settle(ctx)
		return err
	})
	if err != nil {
		return err
	}
	fullReads, err := d.metric(ctx, `ringkv_folder_reads_total{kind="full"}`)
	s.note(fmt.Sprintf("%s machines, %d keys: blocking queries", number(machines), l.each),
		number(int(answers.Load()))+" answered; "+w.problems())
	s.note("how often the gateway's cache has read the whole folder", count(fullReads))
	s.compare("bytes from nodes", size(sent), "a list for each machine", size(oneList*float64(machines)))
	if answers.Load() > int64(machines) { // the watchers' tally knows only the answers to their own writes
		w.answered(0)
	}
	return errors.Join(err, w.err())
}
