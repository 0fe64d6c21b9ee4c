//go:build linux

package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

const (
	zonesRoundTrip, farZonesRoundTrip = 40 * time.Millisecond, 150 * time.Millisecond
	// zonesSettleTime lets the background work of earlier requests finish.
	zonesSettleTime = 8 * zonesRoundTrip
	// zonesIdleWindow is the time in which anti-entropy compares each pair of three nodes once.
	zonesIdleWindow = 20 * time.Second

	largeGetRow, idleRow = "kB between zones for a GET of 100 kB", "MB between zones in an idle hour"
)

// roundTripRows are the timed operations. A try that returns errors.ErrUnsupported leaves its cell empty.
var roundTripRows = []struct {
	title string
	tries int
	isPut bool
	try   func(c zoneClient, key string) (time.Duration, error)
}{
	{"GET", 7, false, zoneClient.timeGet},
	{"`PUT /kv/`", 7, true, zoneClient.timeNativePut},
	{"`PUT /v1/kv/` after a pause", 3, true, zoneClient.timePutAfterPause},
	{"`?cas`", 7, false, zoneClient.timeCAS},
	{"transaction of 10 keys", 7, false, timeTransaction(10)},
	{"transaction of 64 keys", 7, false, timeTransaction(64)},
	{"lock handover", 5, false, zoneClient.timeHandover},
	{"`DELETE ?recurse` of 1,000 keys", 3, false, zoneClient.timeDeleteFolder},
}

// zones measures round trips and bytes between three zones. The longer delay has a cluster of its own, so that nothing
// that the programs have learned at the shorter one affects it.
func (s *scale) zones(ctx context.Context) (err error) {
	all := []*zonedCluster{
		{name: "ringkv", start: (*zonedCluster).startNodesAndGateways},
		{name: "Consul", start: (*zonedCluster).startConsulKV},
		{name: "etcd", start: (*zonedCluster).startEtcd, etcd: true},
		{name: "ringkv", start: (*zonedCluster).startNodesAndGateways, putsOnly: true},
	}
	all = slices.DeleteFunc(all, func(z *zonedCluster) bool {
		return !strings.Contains(s.systems, strings.ToLower(z.name))
	})
	for _, z := range all {
		z.cells, z.network.roundTrip = map[string]string{}, zonesRoundTrip
		if z.putsOnly {
			z.network.roundTrip = farZonesRoundTrip
		}
		z.name += ", " + duration(z.network.roundTrip).text
		if z.deployment, err = s.newDeployment(setup{}); err != nil {
			return err
		}
	}
	starting, startCtx := errgroup.WithContext(ctx)
	for _, z := range all {
		starting.Go(func() error { return z.start(z, startCtx) })
	}
	if err := starting.Wait(); err != nil {
		return err
	}
	for _, z := range all {
		if err := s.measureZones(ctx, z); err != nil {
			return fmt.Errorf("%s: %w", z.name, err)
		}
	}
	measureIdleBytes(ctx, all, sized(s, zonesIdleWindow, 200*time.Millisecond))
	err = ctx.Err()
	for _, z := range all {
		err = errors.Join(err, z.stop()) // a server that has crashed would make the figures wrong
	}
	if err != nil {
		return err
	}
	s.zonesTable = zonesTable(all)
	s.print(s.zonesTable + "\n")
	return nil
}

// measureZones fills the cells of all requests, which it sends from outside the leader's zone.
func (s *scale) measureZones(ctx context.Context, z *zonedCluster) error {
	leads, err := z.awaitLeaderZone(ctx)
	if err != nil {
		return err
	}
	c := zoneClient{client: endpoint{addr: z.apis[(leads+1)%zoneCount]}.client(ctx),
		neighbor: endpoint{addr: z.apis[(leads+2)%zoneCount]}, etcd: z.etcd, native: len(z.nodes) > 0}
	defer c.close()
	inRoundTrips := func(d time.Duration) float64 { return float64(d) / float64(z.network.roundTrip) }
	for i, row := range roundTripRows {
		if z.putsOnly && !row.isPut {
			continue
		}
		var tries []time.Duration
		for try := range sized(s, row.tries, 1) {
			took, err := row.try(c, fmt.Sprintf("zones/%d/%d", i, try))
			if errors.Is(err, errors.ErrUnsupported) {
				break
			} else if err != nil {
				return fmt.Errorf("%s: %w", row.title, err)
			}
			tries = append(tries, took)
		}
		if len(tries) > 0 {
			z.cells[row.title] = fmt.Sprintf("%.1f (%.1f)", inRoundTrips(slices.Min(tries)),
				median(tries, inRoundTrips))
		}
	}
	if !z.putsOnly {
		if err := z.measureLargeGet(c); err != nil {
			return fmt.Errorf("GET of 100 kB: %w", err)
		}
	}
	if now, err := z.leaderZone(ctx); err != nil || now != leads {
		return errors.Join(errors.New("the leader has changed during the measurement: run it again"), err)
	}
	return nil
}

// measureLargeGet takes the median of several batches, which leaves out bursts of anti-entropy.
func (z *zonedCluster) measureLargeGet(c zoneClient) error {
	const key, batches, gets = "zones/large", 5, 9
	incompressible := make([]byte, 100_000)
	if _, err := rand.Read(incompressible); err != nil {
		return err
	}
	if err := c.write(key, string(incompressible)); err != nil {
		return err
	}
	poll.Pause(c.ctx, zonesSettleTime)
	var bytes []int64
	z.crossed.Store(0)
	for range batches {
		for range gets {
			if err := c.read(key); err != nil {
				return err
			}
		}
		bytes = append(bytes, z.crossed.Swap(0))
	}
	slices.Sort(bytes)
	z.cells[largeGetRow] = fmt.Sprintf("%.1f", float64(bytes[batches/2])/gets/1000)
	return nil
}

// measureIdleBytes takes the median of several windows, which leaves out the background work that earlier requests cause.
func measureIdleBytes(ctx context.Context, all []*zonedCluster, window time.Duration) {
	const windows = 5
	bytes := map[*zonedCluster][]int64{}
	for _, z := range all {
		z.crossed.Store(0)
	}
	for range windows {
		poll.Pause(ctx, window)
		for _, z := range all {
			bytes[z] = append(bytes[z], z.crossed.Swap(0))
		}
	}
	megabytesAnHour := func(n int64) float64 { return float64(n) / window.Hours() / 1e6 }
	for _, z := range all {
		if !z.putsOnly {
			z.cells[idleRow] = fmt.Sprintf("%.1f", median(bytes[z], megabytesAnHour))
		}
	}
}

func zonesTable(all []*zonedCluster) string {
	text := "\n| Round trips: least (median) |"
	for _, z := range all {
		text += " " + z.name + " |"
	}
	text += "\n| --- |" + strings.Repeat(" ---: |", len(all)) + "\n"
	var titles []string
	for _, row := range roundTripRows {
		titles = append(titles, row.title)
	}
	for _, title := range append(titles, largeGetRow, idleRow) {
		text += "| " + title + " |"
		for _, z := range all {
			text += " " + cmp.Or(z.cells[title], "–") + " |"
		}
		text += "\n"
	}
	return text + "\nThe delay between the zones was simulated.\n"
}
