//go:build integration && linux

package processes

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/node/store/jsonstore"
)

// One node with the only copy writes to a real ext4, and the power is cut again and again.
// What was acknowledged has come back from fsync, and must be there.
func TestPowerCutsLoseNothing(t *testing.T) {
	tier.CI(t)
	rng := newRandom(t)
	disk := newDisk(t)
	s := newSolo(t, filepath.Join(disk.dir, "data"))
	disk.mount(t, 5)
	s.serve(t)
	l := load.Start(t, s, load.Churning, s.Name)
	l.Hurry(4 * load.Rate)
	for range 20 * *rounds {
		l.Fault("cut the power")
		// The signal comes first. An fsync during the cut may return success although nothing was
		// written, and a machine without power acknowledges nothing.
		if err := s.Signal(syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		disk.cutPower(t)
		s.kill(t)
		command(t, "umount", disk.dir)
		disk.mount(t, []int{1, 5, 1000}[rng.IntN(3)])
		if rng.IntN(4) == 0 { // the next cut comes in the middle of the start
			s.start(t)
			time.Sleep(time.Duration(rng.IntN(30)) * time.Millisecond)
			continue
		}
		s.serve(t)
		l.Continue(t, 1+rng.IntN(load.Rate))
	}
	s.kill(t)
	s.serve(t)
	l.Continue(t, 1)
	l.Judge(t, whateverFails)
}

// One node with the only copy dies at each named step of its store.
func TestKilledAtEachStepLosesNothing(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	rng := newRandom(t)
	s := newSolo(t, t.TempDir())
	s.serve(t)
	l := load.Start(t, s, load.Churning, s.Name)
	l.Hurry(4 * load.Rate)
	steps := map[string]int{ // how often the node comes there at most before it dies
		jsonstore.PointAppend: 200, jsonstore.PointWritten: 200,
		jsonstore.PointSynced: 200, jsonstore.PointSeen: 200,
		jsonstore.PointRotateCreated: 3, jsonstore.PointRotateSealed: 3,
		jsonstore.PointHintWritten:   3,
		jsonstore.PointCompactCopied: 2, jsonstore.PointCompactLinked: 2,
		jsonstore.PointCompactNamed: 2,
		jsonstore.PointCompactSwung: 2, jsonstore.PointCompactDone: 2,
		jsonstore.PointRecoverCut: 1, jsonstore.PointRecoverSwept: 1,
	}
	for range *rounds {
		for _, step := range slices.Sorted(maps.Keys(steps)) {
			l.Fault("kill at %s", step)
			s.kill(t)
			switch step {
			case jsonstore.PointRecoverCut:
				s.tear(t)
			case jsonstore.PointRecoverSwept:
				s.litter(t)
			}
			s.start(t, killAt(step, 1+rng.IntN(steps[step])))
			awaitExit(t, s.Process)
			if how := s.State().Sys().(syscall.WaitStatus); how.Signal() != syscall.SIGKILL {
				t.Fatalf("the node ended with %v, want SIGKILL; it said:\n%s",
					s.State(), s.Tail(2<<10))
			}
			s.serve(t)
			l.Continue(t, 50)
		}
	}
	l.Judge(t, whateverFails)
}

// killAt is the environment of a node that dies when its store comes to a step for the n-th time.
func killAt(step string, n int) string { return fmt.Sprintf("RINGKV_FAULT_KILL=%s:%d", step, n) }

// A node that is filled again after it has lost its disk is killed at any write meanwhile.
func TestANodeKilledWhileItIsFilledLosesNothing(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	rng := newRandom(t)
	c := NewCluster(t, Options{NodeProgram: "kvnode-faults"})
	l := load.Start(t, c, load.Steady, "g1")
	for range *rounds {
		id := pick(rng, c.Nodes())
		l.Fault("lose %s and its disk", id)
		c.Kill(t, id)
		c.Wipe(t, id)
		for range 3 {
			step := pick(rng, []string{"append", "written", "synced", "seen"})
			c.Start(t, id, killAt(step, 1+rng.IntN(12)))
			c.AwaitExit(t, id)
		}
		c.Start(t, id)
		c.WaitWhole(t)
		l.Continue(t, load.Rate/2)
	}
	l.Judge(t, oneInTrouble)
}

// tear leaves half a line at the end of the log, as a write that was cut off does.
func (s *solo) tear(t testing.TB) {
	t.Helper()
	// A kill during a rotation leaves a new segment after one that isn't sealed. Nothing is written
	// to the new one before the seal, and recovery removes it.
	if all := files(t, s.data, "segment-*.jsonl"); len(all) > 1 &&
		!bytes.Contains(read(t, all[len(all)-2]), []byte(`{"sealed":true`)) {
		if err := os.Remove(all[len(all)-1]); err != nil {
			t.Fatal(err)
		}
	}
	rewrite(t, last(t, s.data), func(text []byte) []byte {
		return append(text, `{"key":"torn","version":"0000`...)
	})
}

// litter leaves the hint of a segment that isn't there, as a crash during a compaction may.
func (s *solo) litter(t testing.TB) {
	t.Helper()
	first := filepath.Base(files(t, s.data, "segment-*.jsonl")[0])
	number := strings.TrimSuffix(strings.TrimPrefix(first, "segment-"), ".jsonl")
	hint := filepath.Join(s.data, "hint-09"+number[2:]+".bin")
	if err := os.WriteFile(hint, []byte("half a hint"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A solo is one node with the only copy of each key, without Consul and without a gateway.
// Nobody can give back what its disk loses.
type solo struct {
	*subprocess.Process // the last one
	command             subprocess.Command
	addr, data          string
	client              *load.Client
}

// newSolo returns a node that isn't started yet. Its segments fill up within a second.
func newSolo(t testing.TB, data string) *solo {
	t.Helper()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := subprocess.Loopback(ports[0])
	s := &solo{addr: addr, data: data, client: load.NewClient(t), command: subprocess.Command{
		Name: "n1", Path: program("kvnode-faults"), Log: filepath.Join(t.TempDir(), "n1.log"),
		Args: []string{"-addr", addr, "-nodes", addr, "-replicas", "1", "-data", data},
		Env:  []string{"RINGKV_FAULT_SEGMENT_BYTES=65536"},
	}}
	t.Cleanup(func() {
		if s.Process == nil {
			return
		}
		s.kill(t)
		if t.Failed() {
			t.Logf("the end of the log:\n%s", s.Tail(6<<10))
		}
	})
	return s
}

func (s *solo) start(t testing.TB, env ...string) {
	t.Helper()
	command := s.command
	command.Env = slices.Concat(command.Env, env)
	p, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	s.Process = p
}

// serve starts the node, and waits until it takes requests for keys.
func (s *solo) serve(t testing.TB) {
	t.Helper()
	s.start(t)
	load.Eventually(t, patience, "the node serves", func() error {
		if r := s.client.Get(t.Context(), s.addr, "nobody/wrote/this"); r.Status != 404 {
			return fmt.Errorf("GET of an absent key: %v", r)
		}
		return nil
	})
}

func (s *solo) kill(t testing.TB) {
	t.Helper()
	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
}

// The methods of load.Target. A node answers for all keys, as a gateway does.
func (s *solo) Address(testing.TB, string) string { return s.addr }
func (s *solo) Gateways() []string                { return []string{s.Name} }
func (s *solo) Nodes() []string                   { return []string{s.Name} }
func (s *solo) Replicas() int                     { return 1 }

// A disk is an ext4 file system of its own, on a loop device, in memory.
type disk struct{ dir, image string }

// newDisk makes a file system, and doesn't mount it.
func newDisk(t testing.TB) *disk {
	t.Helper()
	needApart(t)
	tier.Need(t, tier.Installed("mkfs.ext4", "e2fsprogs"))
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		tier.Need(t, fmt.Errorf("it needs loop devices: %w", err))
	}
	d := &disk{dir: t.TempDir(), image: filepath.Join(mountTmpfs(t, "512m"), "ext4.img")}
	command(t, "truncate", "-s", "400M", d.image)
	command(t, "mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image)
	t.Cleanup(func() {
		if err := syscall.Unmount(d.dir, 0); err != nil &&
			err != syscall.EINVAL { // EINVAL: not mounted
			t.Errorf("unmount the disk: %v", err)
		}
	})
	return d
}

// mount mounts the disk. The kernel writes what isn't synced within so many seconds.
func (d *disk) mount(t testing.TB, commit int) {
	t.Helper()
	command(t, "mount", "-o", fmt.Sprintf("loop,commit=%d", commit), d.image, d.dir)
}

// cutPower loses whatever isn't on the disk, as <linux/ext4.h> describes it.
func (d *disk) cutPower(t testing.TB) {
	t.Helper()
	const (
		shutdown       = 0x8004587d // EXT4_IOC_SHUTDOWN
		withoutJournal = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	root, err := os.Open(d.dir)
	if err != nil {
		t.Fatal(err)
	}
	how := uint32(withoutJournal)
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, root.Fd(), shutdown,
		uintptr(unsafe.Pointer(&how)))
	if err := root.Close(); err != nil || errno != 0 {
		t.Fatalf("cut the power of %s: %v (%v)", d.dir, errno, err)
	}
}

// mountTmpfs mounts a file system of that size, in memory, and returns where.
func mountTmpfs(t testing.TB, size string) string {
	t.Helper()
	needApart(t)
	dir := t.TempDir()
	command(t, "mount", "-t", "tmpfs", "-o", "size="+size, "tmpfs", dir)
	t.Cleanup(func() { command(t, "umount", dir) })
	return dir
}
