//go:build integration && linux

package processes

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// oneInTrouble is for faults that the README makes no promise about, at one node of three.
var oneInTrouble = load.Promise{Errors: 0.01, Gap: 15 * time.Second}

// The disk of a node with the only copy fails, and the kernel says so. The node may refuse what it
// likes, but never acknowledges what it hasn't got, nor denies what it has.
func TestABrokenDiskIsNoExcuseToLie(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	s := newSolo(t, t.TempDir())
	s.serve(t)
	l := load.Start(t, s, load.Churning, s.Name)
	for _, what := range []string{
		"fsync:error=EIO", "fsync:error=EIO:when=1", "fsync:error=EIO:when=3+5",
		"fsync:delay_enter=200000",
		"pwrite64:error=EIO", "pwrite64:error=ENOSPC:when=1+3", "pwrite64:error=EROFS",
		"pread64:error=EIO", "pread64:retval=0:when=1+2", "pread64:error=EIO:when=1+3",
		"openat:error=EMFILE", "renameat,renameat2:error=EIO", "unlinkat:error=EACCES",
		"ftruncate:error=EIO",
	} {
		l.Fault("%s", what)
		stop := inject(t, s.Process, what)
		l.Pass(t, 50) // a write that is refused is tried again for 2 s
		stop()
		s.kill(t)
		s.serve(t)
		l.Continue(t, 50)
	}
	l.Judge(t, whateverFails)
}

// After an fsync that failed nobody knows what is on the disk, and the next success tells nothing
// either. So the node takes no write until it starts again.
func TestAFailedFsyncIsFinal(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	s := newSolo(t, t.TempDir())
	s.serve(t)
	l := load.Start(t, s, load.Steady, s.Name)
	l.Fault("every fsync fails")
	stop := inject(t, s.Process, "fsync:error=EIO")
	load.Eventually(t, patience, "the log says that the store has failed", func() error {
		if !strings.Contains(s.Tail(64<<10), "the store has failed") {
			return errors.New("it doesn't")
		}
		return nil
	})
	stop()
	after := l.History.Now()
	l.Pass(t, 10*load.Rate)              // for longer than the node takes to look at its disk again
	for _, op := range l.History.Ops() { // a delete may find nothing, which is no write
		writes := op.Kind == oracle.Put || op.Kind == oracle.Cas
		if op.Call > after && writes && op.Outcome == oracle.OK {
			t.Fatalf("a write was acknowledged after an fsync had failed: %v", op)
		}
	}
	if r := s.client.Do(t.Context(), "GET", s.addr, "/health-check", nil); r.Status != 503 {
		t.Errorf("/health-check = %v, want 503", r)
	}
	s.kill(t)
	s.serve(t)
	l.Continue(t, load.Rate/2)
	l.Judge(t, whateverFails)
}

// One node of three has a disk that fails, or is slow. Nobody waits for it.
func TestTheOthersServeWhileADiskIsBroken(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{})
	for _, what := range []string{"fsync:error=EIO", "fsync:delay_enter=10000000"} {
		t.Run(what, func(t *testing.T) {
			l := load.Start(t, c, load.Steady, "g1")
			l.Fault("%s at n2", what)
			stop := inject(t, c.process(t, "n2"), what)
			c.WaitRing(t, "n1", "n3")
			l.Continue(t, load.Rate)
			c.Kill(t, "n2")
			stop()
			c.Start(t, "n2")
			c.WaitWhole(t)
			l.Continue(t, load.Rate/2)
			l.Judge(t, oneInTrouble)
		})
	}
}

// A full disk takes no writes and gives what it has. With space again, it goes on without a
// restart.
func TestAFullDiskRecoversWithoutARestart(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	dir := mountTmpfs(t, "16m")
	s := newSolo(t, filepath.Join(dir, "data"))
	s.serve(t)
	l := load.Start(t, s, load.Churning, s.Name)
	f := l.Fault("fill the disk")
	fill(t, dir)
	load.Eventually(t, patience, "a write fails", func() error { return failed(l, f, oracle.Put) })
	l.Pass(t, 50) // a write that is refused is tried again for 2 s
	if got, missed := reads(l, f); got == 0 || missed*10 >= got+missed {
		t.Errorf("on a full disk %d reads were answered and %d failed, want reads to go on",
			got, missed)
	}
	command(t, "mount", "-o", "remount,size=32m", dir)
	l.Continue(t, load.Rate)
	s.kill(t)
	s.serve(t)
	l.Continue(t, load.Rate/2)
	l.Judge(t, whateverFails)
}

// Old values fill the disk, and make room for each write, also after a start on the full disk.
func TestOldValuesGiveWayToWrites(t *testing.T) {
	tier.Verify(t)
	disk := newDisk(t) // of 400 MB
	disk.mount(t, 5)
	s := newSolo(t, filepath.Join(disk.dir, "data"))
	s.command.Args = append(s.command.Args, "-history-size", "10GiB")
	s.command.Env = []string{"RINGKV_FAULT_SEGMENT_BYTES=16777216"}
	s.serve(t)
	value := strings.Repeat("v", 4<<20)
	for i := range 400 {
		if i%150 == 149 {
			s.kill(t)
			s.serve(t)
		}
		if r := s.client.Do(t.Context(), "PUT", s.addr, "/kv/k", &value); r.Status != 200 {
			t.Fatalf("write %d of %d bytes: %v", i, len(value), r)
		}
	}
	if said := s.Tail(1 << 20); !strings.Contains(said, "old values are removed to make room") {
		t.Errorf("the disk has never been full; the log is\n%s", said)
	}
	if old := files(t, s.data, "past-*"); len(old) == 0 {
		t.Error("no old value is left")
	}
}

// One node of three runs full.
func TestTheOthersServeWhileADiskIsFull(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	dir := mountTmpfs(t, "16m")
	c := NewCluster(t, Options{Data: func(id string) string {
		if id == "n2" {
			return filepath.Join(dir, id)
		}
		return ""
	}})
	l := load.Start(t, c, load.Steady, "g1")
	l.Fault("fill the disk of n2")
	fill(t, dir)
	l.Continue(t, 4*load.Rate)
	command(t, "mount", "-o", "remount,size=64m", dir)
	c.WaitWhole(t)
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{})
}

// Clients hold all the descriptors that a node may have.
func TestANodeOutOfDescriptorsRecovers(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{NodeFiles: 64})
	l := load.Start(t, c, load.Steady, "g1")
	l.Fault("take all descriptors of n2")
	// Connections alone can't take them: the node keeps a share for its store.
	setFiles := func(files uint64) {
		limit := unix.Rlimit{Cur: files, Max: 64}
		if err := unix.Prlimit(c.process(t, "n2").PID(), unix.RLIMIT_NOFILE, &limit, nil); err != nil {
			t.Fatal(err)
		}
	}
	setFiles(3)
	var held []io.Closer
	for range 100 {
		conn, err := net.Dial("tcp", c.Address(t, "n2"))
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, conn)
	}
	l.Continue(t, 2*load.Rate)
	for _, conn := range held {
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
	setFiles(64)
	c.WaitWhole(t)
	l.Continue(t, load.Rate/2)
	l.Judge(t, oneInTrouble)
}

// failed returns nil once an operation of a kind has ended without success since a fault.
func failed(l *load.Load, since oracle.Fault, kind oracle.Kind) error {
	for _, op := range l.History.Ops() {
		if op.Call > since.At && op.Kind == kind && op.Return != oracle.Never &&
			op.Outcome != oracle.OK {
			return nil
		}
	}
	return errors.New("all that ended was acknowledged")
}

// reads counts the gets since a fault that were answered, and those that weren't.
func reads(l *load.Load, since oracle.Fault) (got, missed int) {
	for _, op := range l.History.Ops() {
		switch {
		case op.Call <= since.At || op.Kind != oracle.Get || op.Return == oracle.Never:
		case op.Outcome == oracle.OK:
			got++
		default:
			missed++
		}
	}
	return got, missed
}

// fill leaves no byte of a file system free.
func fill(t testing.TB, dir string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "ballast"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = f.Write(make([]byte, 64<<10))
	}
	if cerr := f.Close(); !errors.Is(err, syscall.ENOSPC) || cerr != nil {
		t.Fatalf("fill %s: %v (%v), want no space left", dir, err, cerr)
	}
}

// inject makes system calls of a running process fail or wait, in the words of strace(1), such as
// fsync:error=EIO. The function that it returns ends that.
func inject(t testing.TB, p *subprocess.Process, what string) (stop func()) {
	t.Helper()
	tier.Need(t, tier.Installed("strace", "strace"))
	call, _, _ := strings.Cut(what, ":")
	tracer := exec.Command("strace", "-f", "-qq", "-o", os.DevNull,
		"-e", "trace="+call, "-e", "inject="+what, "-p", fmt.Sprint(p.PID()))
	var said bytes.Buffer
	tracer.Stderr = &said
	tracer.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := tracer.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = tracer.Wait() // by a signal, or because there is nothing left to trace
	}()
	stop = func() {
		_ = tracer.Process.Signal(syscall.SIGINT) // it may be gone
		<-exited
	}
	t.Cleanup(stop)
	load.Eventually(t, patience, "strace holds all threads of "+p.Name, func() error {
		select {
		case <-p.Ended():
			return nil
		case <-exited:
			t.Fatalf("strace -e inject=%s: %s", what, said.String())
		default:
		}
		return traced(p.PID())
	})
	return stop
}

// traced returns nil if each thread of a process has a tracer.
func traced(pid int) error {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		return err
	}
	for _, task := range tasks {
		status, err := os.ReadFile(task) // an error: the thread has just ended
		if err == nil && strings.Contains(string(status), "\nTracerPid:\t0\n") {
			return fmt.Errorf("%s has no tracer", task)
		}
	}
	return nil
}
