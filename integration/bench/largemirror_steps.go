//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// This file has the steps of a mirror from its start until the failover. Each prints its rows as soon as it has them.

func (m *mirrorRun) firstCopy(ctx context.Context) error {
	m.report("before the mirror: memory of the source's gateway; of the target's; size of each disk of the target",
		size(m.source.idleGatewayMemory).text+"; "+size(m.target.idleGatewayMemory).text+"; "+size(float64(m.diskBytes)).text)
	return m.asPhase(ctx, "the first copy", func(ctx context.Context) error {
		start := m.mark()
		sourceCPU, targetCPU := m.source.servers().CPU(), m.target.servers().CPU()
		if err := m.startService(); err != nil {
			return err
		}
		if err := m.service.await(ctx, "the first copy ends", 50*time.Millisecond, func() error {
			m.readMemoryPeaks() // a mirror that gives up takes its peak with it
			if !strings.Contains(m.service[0].Tail(4<<10), "is up to date") {
				return errors.New("the mirror isn't up to date")
			}
			return nil
		}); err != nil {
			m.report("`mirror`, first copy: time until it failed", duration(time.Since(start.at)).text)
			return commandError{err}
		}
		m.firstCopyTime = time.Since(start.at)
		m.report(fmt.Sprintf("`mirror`, first copy of %s keys: time; bytes between the clusters", number(m.keys)),
			duration(m.firstCopyTime).text+"; "+size(m.mark().bytes-start.bytes).text)
		perKey := func(cpu time.Duration) string { return duration(cpu / time.Duration(m.keys)).text }
		m.report("its CPU for a key: the target's servers; the mirror; the source's servers, with their client",
			perKey(m.target.servers().CPU()-targetCPU)+"; "+perKey(m.service.CPU())+"; "+perKey(m.source.servers().CPU()-sourceCPU))
		_, err := m.awaitCaughtUp(ctx)
		if err == nil {
			m.report("time until it also has the writes made meanwhile", duration(time.Since(start.at)).text)
		}
		return err
	})
}

// A mirrorMark has the counts at one moment.
type mirrorMark struct {
	at     time.Time
	bytes  float64 // between the clusters
	writes int     // how many writes the client has made
}

func (m *mirrorRun) mark() mirrorMark {
	_, writes := m.client.ledger.counts()
	return mirrorMark{time.Now(), float64(m.source.link.bytes.Load() + m.target.link.bytes.Load()), writes}
}

// steadyState takes a minute in a standard run, so that it includes periodic work such as the checks of the token.
func (m *mirrorRun) steadyState(ctx context.Context) error {
	return m.withPeaks(ctx, "the steady state", func(ctx context.Context) error {
		var lags tally
		client := m.client
		client.afterWrite = m.lagSampler(ctx, &lags)
		var start, end mirrorMark
		seen := client.during(ctx, func() {
			start = m.mark()
			poll.Pause(ctx, max(m.outageTime()/10, 3*time.Second))
			end = m.mark()
		})
		if err := errors.Join(seen.stale, lags.err(), ctx.Err()); err != nil {
			return err
		}
		m.report(fmt.Sprintf("steady state, lag of %s writes: p50; p99", number(lags.answers())),
			duration(lags.percentile(50)).text+"; "+duration(lags.percentile(99)).text)
		m.report("bytes between the clusters for each write", size((end.bytes-start.bytes)/float64(end.writes-start.writes)).text)
		m.noteRequests(seen)
		m.expectNoFailures("the steady state", seen)
		return nil
	})
}

// A mirrorTurn says what runs beside the source's client.
type mirrorTurn int

const (
	withoutMirror mirrorTurn = iota
	withMirror
	// withStream reads the mirror's stream, and stores nothing. That is all that a source notices if the mirror and its
	// target have machines of their own.
	withStream
)

// clientLatency compares the source's client with and without the mirror. The order of the turns is symmetric, so that a
// drift of the machine's speed affects all alike.
func (m *mirrorRun) clientLatency(ctx context.Context) error {
	const name = "the turns with and without a mirror"
	return m.withPeaks(ctx, name, func(ctx context.Context) error {
		all := map[mirrorTurn]*tally{withoutMirror: {}, withMirror: {}, withStream: {}}
		p99s := map[mirrorTurn][]float64{}
		turns := []mirrorTurn{withMirror, withoutMirror, withStream, withStream, withoutMirror, withMirror}
		for _, turn := range slices.Concat(turns, turns) {
			seen, err := m.takeTurn(ctx, turn)
			if err != nil {
				return err
			}
			m.expectNoFailures(name, seen)
			all[turn].add(&seen.tally)
			p99s[turn] = append(p99s[turn], seen.percentile(99).Seconds())
		}
		p99 := func(turn mirrorTurn) quantity {
			return withSpread(all[turn].percentile(99).Seconds(), p99s[turn], func(seconds float64) quantity {
				return duration(time.Duration(seconds * float64(time.Second)))
			})
		}
		m.compare(m.label(fmt.Sprintf("p99 of the source's client, of %s requests in four turns", number(all[withMirror].answers()))),
			p99(withMirror), "without a mirror", p99(withoutMirror))
		m.compare(m.label("the same with only the mirror's stream"), p99(withStream), "without a mirror", p99(withoutMirror))
		return nil
	})
}

func (m *mirrorRun) takeTurn(ctx context.Context, turn mirrorTurn) (*vaultRequests, error) {
	if err := m.setService(ctx, turn == withMirror); err != nil {
		return nil, err
	}
	if turn == withStream {
		stop, err := m.openStream(ctx)
		if err != nil {
			return nil, err
		}
		defer stop()
		m.runningPrograms().Settle(ctx)
	}
	seen := m.client.during(ctx, func() { poll.Pause(ctx, m.outageTime()/50) })
	return seen, errors.Join(seen.stale, ctx.Err())
}

// openStream reads the source's stream from the checkpoint on, as the mirror would, until stop is called.
func (m *mirrorRun) openStream(ctx context.Context) (stop func(), _ error) {
	at, err := m.target.checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	query := "?heartbeat=5s&paged&cursor=" + at.Cursor
	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+m.source.addr+"/watch/"+vaultFolder+query, nil)
	if err != nil {
		cancel()
		return nil, err
	}
	req.Header.Set("X-Consul-Token", m.source.readToken)
	resp, err := new(http.Transport).RoundTrip(req)
	if err != nil {
		cancel()
		return nil, err
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body) // it ends with the context
	})
	stop = func() {
		cancel()
		reading.Wait()
	}
	if err := expect(resp.StatusCode, http.StatusOK); err != nil {
		stop()
		return nil, fmt.Errorf("the status of the mirror's stream: %w", err)
	}
	return stop, nil
}

// setService starts or stops the mirror, and waits for the end of the work that this causes.
func (m *mirrorRun) setService(ctx context.Context, shouldRun bool) (err error) {
	switch isRunning := len(m.service) > 0; {
	case isRunning == shouldRun:
		return nil
	case isRunning:
		err = m.stopService()
	default:
		if err := m.startService(); err != nil {
			return err
		}
		_, err = m.awaitCaughtUp(ctx)
	}
	if err == nil {
		m.runningPrograms().Settle(ctx)
	}
	return err
}

func (m *mirrorRun) restarts(ctx context.Context) error {
	for _, killed := range []struct {
		name     string
		programs meter // the first of them is killed
	}{{"the mirror", m.service}, {"the source's gateway", m.source.gateways}, {"the target's gateway", m.target.gateways}} {
		name := "`SIGKILL` and restart of " + killed.name
		if err := m.besideClient(ctx, name, func(ctx context.Context) error {
			m.readMemoryPeaks()
			start := m.mark()
			if err := killed.programs.killAndRestart(0); err != nil {
				return err
			}
			arrived, err := m.awaitCaughtUp(ctx)
			if err == nil {
				m.reportRestart(name, arrived.Sub(start.at), start)
			}
			return err
		}); err != nil {
			return err
		}
	}
	// A write may have an unknown outcome if a replica stops during it.
	_, err := m.besideClientWithFailures(ctx, "the rolling restart", m.restartSourceNodes)
	return err
}

// restartSourceNodes stops one node at a time with SIGTERM. Each delay counts from when the node is in sync again.
func (m *mirrorRun) restartSourceNodes(ctx context.Context) error {
	start := m.mark()
	var longest time.Duration
	for node := range m.source.nodes {
		if err := m.source.restartUntilInSync(ctx, node); err != nil {
			return err
		}
		restarted := time.Now()
		arrived, err := m.awaitCaughtUp(ctx)
		if err != nil {
			return err
		}
		longest = max(longest, arrived.Sub(restarted))
		if err := m.source.awaitHealthy(ctx); err != nil {
			return err
		}
	}
	m.reportRestart("rolling restart of the source's nodes, the worst of three", longest, start)
	return nil
}

func (m *mirrorRun) reportRestart(name string, delay time.Duration, start mirrorMark) {
	end := m.mark()
	m.report(name+": time until a new write arrives; bytes between the clusters; writes meanwhile",
		duration(delay).text+"; "+size(end.bytes-start.bytes).text+"; "+number(end.writes-start.writes))
}

// linkOutage cuts the link while the client writes. The client also writes during the catch-up, so those keys count as
// changed, too.
func (m *mirrorRun) linkOutage(ctx context.Context) error {
	err := m.besideClient(ctx, "the outage", func(ctx context.Context) error {
		m.source.link.cut()
		start := m.mark()
		poll.Await(ctx, m.outageTime(), m.service[0].Ended())
		if err := m.source.link.connect(); err != nil {
			return err
		}
		connected := time.Now()
		if _, err := m.awaitCaughtUp(ctx); err != nil {
			return err
		}
		end := m.mark()
		keys, bytes := m.client.ledger.changedSince(start.writes)
		m.compare(m.label("outage of the link for "+duration(m.outageTime()).text+": bytes between the clusters to catch up"),
			size(end.bytes-start.bytes), number(keys)+" changed keys", size(float64(bytes)))
		m.compare(m.label("time to catch up"), duration(end.at.Sub(connected)), "the first copy's time for as many keys",
			duration(m.firstCopyTime*time.Duration(keys)/time.Duration(m.keys)))
		return nil
	})
	m.reportPeaks("from the first copy until here", m.allPeaks)
	return err
}
