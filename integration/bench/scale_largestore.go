//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/aged"
)

const (
	largeStoreKeys = 10_000_000
	// cloudDiskReads is how many reads a common cloud volume allows in a second.
	cloudDiskReads = 3000
	// gatewayMemoryLimit and nodeMemoryLimit are the advice of deploy/docs/limits.md.
	gatewayMemoryLimit = 500_000_000
)

func nodeMemoryLimit(keys int) int { return 300_000_000 + keys*250*4/3 }

// nodeDiskSize is the advice of that page, too: twice the size of each key on disk, and a tenth each of the disk for
// history and the reserve. The rest is for what doesn't depend on the keys, such as the file system's journal.
func nodeDiskSize(keys, nameBytes, storedValueBytes int) int64 {
	const recordBytes, indexBytes = 130, 215
	keyBytes := int64(recordBytes + nameBytes + storedValueBytes + indexBytes)
	return (int64(keys)*2*keyBytes*10/8>>20 + 64) << 20
}

// A largeRun is one run of the scenario large-store.
type largeRun struct {
	*scale
	total   int         // number of keys
	d       *deployment // the cluster of the present step
	started time.Time   // when its nodes were started
	seen    observations
	disks   []string // the nodes' disks, which each cluster finds empty
}

// diskSize is for the names and values of aged.Scattered.
func (r *largeRun) diskSize() int64 { return nodeDiskSize(r.total, 80, 100) }

// largeStore operates a cluster whose data doesn't fit into its memory. A step that fails doesn't stop the later ones.
func (s *scale) largeStore(ctx context.Context) error {
	r := &largeRun{scale: s, total: cmp.Or(s.keys, sized(s, largeStoreKeys, 100_000))}
	if err := r.startCluster(ctx, s.newAgedStore(fmt.Sprint("scattered-", r.total), aged.Scattered(r.total))); err != nil {
		return err
	}
	backups := r.d.backupPath()
	s.cleanups = append(s.cleanups, func() error { return os.RemoveAll(backups) })
	err := errors.Join(
		r.step(ctx, "sorting", r.awaitSorting),
		r.step(ctx, "backup", r.backUp),
		r.step(ctx, "restart", r.restart),
		r.step(ctx, "disk replacement", r.replaceFirstDisk),
		r.d.stop())
	startErr := r.startCluster(ctx, nil)
	if startErr == nil {
		err = errors.Join(err, r.step(ctx, "restore", func(ctx context.Context) error { return r.restoreFrom(ctx, backups) }))
	}
	r.noteObservations()
	return errors.Join(err, startErr)
}

// startCluster starts three nodes and a gateway under their limits. Each node gets its own copy of files, if not nil.
func (r *largeRun) startCluster(ctx context.Context, files *agedStore) (err error) {
	if r.d, err = r.newDeployment(setup{aged: files}); err != nil {
		return err
	}
	d := r.d
	for len(r.disks) < 3 {
		disk, err := r.newLoopDisk(ctx, r.diskSize())
		if err != nil {
			return err
		}
		r.disks = append(r.disks, disk)
	}
	d.disks = r.disks
	for _, disk := range d.disks {
		group, err := r.newControlGroup(disk, nodeMemoryLimit(r.total), cloudDiskReads)
		if err != nil {
			return err
		}
		d.nodeGroups = append(d.nodeGroups, group)
	}
	group, err := r.newControlGroup(r.dir, gatewayMemoryLimit, cloudDiskReads)
	if err != nil {
		return err
	}
	d.gatewayGroup = &group
	if files != nil {
		if err := files.build(ctx); err != nil {
			return err
		}
		debug.FreeOSMemory()
		for i, id := range aged.Nodes() {
			if err := cmp.Or(aged.Copy(files.dir, d.dataDir(i), id), evictFiles(d.dataDir(i)), ctx.Err()); err != nil {
				return err
			}
		}
	}
	if err := d.startConsul(ctx, true); err != nil {
		return err
	}
	r.started = time.Now()
	if err := errors.Join(d.addNode(), d.addNode(), d.addNode()); err != nil {
		return err
	}
	for node := range d.nodes {
		if err := r.awaitRoute(ctx, node, "/in-sync"); err != nil {
			return err
		}
	}
	if d.addr, err = d.addGateway(ctx); err != nil {
		return err
	}
	return d.awaitHealthy(ctx)
}

// step runs work on a cold cache, beside the observers. It prints a failure at once.
func (r *largeRun) step(ctx context.Context, name string, work func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sized(r.scale, time.Hour, 5*time.Minute))
	defer cancel()
	for i := range r.d.nodes {
		err = errors.Join(err, evictFiles(r.d.dataDir(i)))
	}
	err = errors.Join(err, r.observe(ctx, name, work))
	if err != nil {
		err = fmt.Errorf("%s: %w", name, err)
		r.note("**failed**", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return err
}

// awaitLong is subprocess.Await for conditions that may take as long as ctx allows.
func (r *largeRun) awaitLong(ctx context.Context, what string, try func() error) error {
	return r.d.servers().await(ctx, what, longestPollPause, try)
}

func (r *largeRun) awaitRoute(ctx context.Context, node int, path string) error {
	return r.awaitLong(ctx, "a node passes "+path, func() error {
		return subprocess.Ask(ctx, "GET", "http://"+r.d.addrs[node]+path, "", nil)
	})
}

// A cost is what some work has taken.
type cost struct {
	time  time.Duration
	reads diskReads // of all groups together
}

// costOf measures work, with the disk reads of some groups.
func costOf(groups []controlGroup, work func() error) (c cost, err error) {
	addReads := func(sign float64) {
		for _, g := range groups {
			reads, readErr := g.reads()
			err = errors.Join(err, readErr)
			c.reads.requests += sign * reads.requests
			c.reads.bytes += sign * reads.bytes
		}
	}
	addReads(-1)
	began := time.Now()
	err = errors.Join(err, work())
	c.time = time.Since(began)
	addReads(1)
	return c, err
}

func (r *largeRun) noteCost(what string, c cost) {
	r.note(what+": time; disk reads for a key; bytes read",
		fmt.Sprintf("%s; %.2g; %s", duration(c.time).text, c.reads.requests/float64(r.total), size(c.reads.bytes).text))
}

// These patterns match the files of a data directory.
const (
	segmentFiles      = "segment-*.jsonl"
	hintFiles         = "hint-*.bin"
	versionIndexFiles = "keys-*.bin"
	historyFiles      = "past-*.jsonl"
)

func filesLike(dir, pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
	return files
}

// noteFiles prints the size of the first node's files, by kind.
func (r *largeRun) noteFiles(what string) {
	var sizes []string
	for _, pattern := range []string{segmentFiles, hintFiles, versionIndexFiles, historyFiles} {
		var bytes int64
		for _, file := range filesLike(r.d.dataDir(0), pattern) {
			if info, err := os.Stat(file); err == nil { // the node may have removed it
				bytes += info.Size()
			}
		}
		sizes = append(sizes, size(float64(bytes)/float64(r.total)).text)
	}
	r.note(what+", for a key: segments; hints; version indexes; history", strings.Join(sizes, "; "))
}

// awaitSorting waits until the nodes have sorted the segments that they started on.
func (r *largeRun) awaitSorting(ctx context.Context) error {
	r.note("keys; memory limit of a node; its disk; its disk reads", number(r.total)+"; "+
		size(float64(nodeMemoryLimit(r.total))).text+"; "+size(float64(r.diskSize())).text+"; "+perSecond(cloudDiskReads).text)
	err := r.awaitLong(ctx, "all segments are sorted", func() error {
		return errors.Join(checkSorted(r.d.dataDir(0)), checkSorted(r.d.dataDir(1)), checkSorted(r.d.dataDir(2)))
	})
	if err != nil {
		return err
	}
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", r.d.nodes[0].PID()))
	if err != nil {
		return err
	}
	written, err := numberAfter(string(counters), "write_bytes:")
	if err != nil {
		return err
	}
	r.note("from a node's start until it has sorted all segments: time; CPU; bytes written",
		duration(time.Since(r.started)).text+"; "+duration(r.d.nodes[:1].CPU()).text+"; "+size(written).text)
	r.noteFiles("its files")
	return r.d.awaitKeys(ctx, r.total)
}

// checkSorted fails unless each sealed segment of a data directory is sorted by key, and has its index files.
func checkSorted(dir string) error {
	const neverSorted = 1 << 20 // a node leaves segments up to this size as they are
	segments := filesLike(dir, segmentFiles)
	sealed := segments[:max(len(segments)-1, 0)]
	for _, file := range sealed {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		var header struct{ Sorted bool }
		info, err := f.Stat()
		if err := errors.Join(err, json.NewDecoder(f).Decode(&header), f.Close()); err != nil {
			return err
		}
		if !header.Sorted && info.Size() > neverSorted {
			return fmt.Errorf("%s isn't sorted", file)
		}
	}
	if min(len(filesLike(dir, hintFiles)), len(filesLike(dir, versionIndexFiles))) < len(sealed) {
		return fmt.Errorf("%s lacks index files", dir)
	}
	return nil
}

func (r *largeRun) backUp(ctx context.Context) error {
	c, err := costOf(r.d.nodeGroups, func() error { return r.d.backUp(ctx, r.total) })
	if err != nil {
		return err
	}
	r.noteCost("`ringkv backup`", c)
	if c.reads.requests == 0 {
		return errors.New("the control groups have counted no disk read, so their limit doesn't apply to data/")
	}
	return nil
}

// startFirstNode starts the first node again, which has ended.
func (r *largeRun) startFirstNode() error {
	p, err := subprocess.Start(r.d.nodes[0].Command)
	if err == nil {
		r.seen.mu.Lock()
		defer r.seen.mu.Unlock()
		r.d.nodes[0] = p
	}
	return err
}

// restart stops the first node, and starts it without a page cache, as after a reboot.
func (r *largeRun) restart(ctx context.Context) error {
	stopErr := errors.Join(subprocess.Stop(ctx, r.d.nodes[0]), evictFiles(r.d.dataDir(0)))
	began := time.Now()
	c, err := costOf(r.d.nodeGroups[:1], func() error {
		return cmp.Or(r.startFirstNode(), r.awaitRoute(ctx, 0, "/health-check"))
	})
	if err = cmp.Or(stopErr, err, r.awaitRoute(ctx, 0, "/in-sync")); err != nil {
		return err
	}
	r.note("a restart: time until the node serves; bytes read by then; time until it is in sync",
		duration(c.time).text+"; "+size(c.reads.bytes).text+"; "+duration(time.Since(began)).text)
	return r.d.awaitKeys(ctx, r.total)
}

// replaceFirstDisk kills the first node, starts it on an empty directory, and compares the status with what happens.
func (r *largeRun) replaceFirstDisk(ctx context.Context) error {
	d := r.d
	if err := errors.Join(d.nodes[0].Kill(), os.RemoveAll(d.dataDir(0)), r.startFirstNode()); err != nil {
		return err
	}
	var samples []moveSample
	c, err := costOf(d.nodeGroups, func() error {
		return r.awaitLong(ctx, "the new disk has all keys", func() error {
			status, statusErr := d.status(ctx)
			var node diagnosis.Report
			if err := cmp.Or(statusErr, subprocess.Ask(ctx, "GET", "http://"+d.addrs[0]+"/status", "", &node)); err != nil {
				return err
			}
			samples = append(samples, moveSample{time.Now(), float64(node.Keys) / float64(r.total), status})
			if int(node.Keys) < r.total || status.Move != nil {
				return fmt.Errorf("it has %d keys", node.Keys)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	copied := time.Now()
	r.noteCost("a replaced disk, until it has all keys", c)
	accuracy := judgeMove(samples, copied)
	r.note("the status meanwhile: largest error of its percentage; of its time left", accuracy.String())
	if _, err = d.awaitBackfill(ctx, d.aged.End); err == nil {
		r.note("then the backfill of history: time; the whole replacement",
			duration(time.Since(copied)).text+"; "+duration(c.time+time.Since(copied)).text)
	}
	return errors.Join(accuracy.err(), err, r.d.awaitKeys(ctx, r.total))
}

// restoreFrom restores a backup, counts the keys, and compares a sample of the values.
func (r *largeRun) restoreFrom(ctx context.Context, backups string) error {
	c, err := costOf(r.d.nodeGroups, func() error {
		_, err := r.d.ringkv(ctx, "restore", backups)
		return err
	})
	if err != nil {
		return err
	}
	r.noteCost("`ringkv restore` into an empty cluster", c)
	r.noteFiles("a node's files right after that")
	reader := r.d.client(ctx)
	defer reader.close()
	err = reader.list(aged.ScatteredFolder, "keys", r.total)
	for i := 0; i < 1000 && err == nil; i++ {
		err = r.readRandomKey(reader)
	}
	return errors.Join(err, r.d.awaitKeys(ctx, r.total))
}

func (r *largeRun) readRandomKey(c *client) error {
	key, want := aged.ScatteredKey(rand.IntN(r.total))
	return c.expectBody("GET", "/v1/kv/"+key+"?raw", "", want)
}
