//go:build linux

package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"ringkv/deploy/subprocess"
)

// A controlGroup limits a program's memory, which includes its page cache, and its reads of one disk.
type controlGroup struct {
	// memoryDir and diskDir are the same directory in version 2 of control groups.
	memoryDir, diskDir string
	device             string // MAJOR:MINOR
}

func (g controlGroup) isVersion2() bool { return g.memoryDir == g.diskDir }

func (g controlGroup) dirs() []string { return slices.Compact([]string{g.memoryDir, g.diskDir}) }

// newControlGroup makes a group for the disk that holds a directory. It is removed when the scenario ends.
func (s *scale) newControlGroup(dir string, memoryBytes, readsPerSecond int) (g controlGroup, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("can't limit memory and disk reads: %w. Run this scenario as root, outside a container, "+
				"with data/ on a block device", err)
		}
	}()
	memberships, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return g, err
	}
	parent, err := parentGroup("/sys/fs/cgroup", string(memberships))
	if err != nil {
		return g, err
	}
	device, err := diskOf(dir)
	if err != nil {
		return g, err
	}
	name := "ringkv-bench-" + rand.Text()
	g = controlGroup{filepath.Join(parent.memoryDir, name), filepath.Join(parent.diskDir, name), device}
	for _, dir := range g.dirs() {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return g, err
		}
		s.cleanups = append(s.cleanups, func() error { return os.Remove(dir) })
	}
	return g, g.setLimits(memoryBytes, readsPerSecond)
}

// parentGroup returns the group below which new ones are made, given the text of /proc/self/cgroup. In version 1, that
// is this program's own. In version 2, a group with processes can't have limited children, so it is an ancestor.
func parentGroup(mount, memberships string) (controlGroup, error) {
	own := map[string]string{} // by controller, which is empty for version 2
	for line := range strings.Lines(memberships) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); len(fields) == 3 {
			own[fields[1]] = filepath.Join(mount, fields[1], fields[2])
		}
	}
	if own["memory"] != "" && own["blkio"] != "" {
		return controlGroup{memoryDir: own["memory"], diskDir: own["blkio"]}, nil
	}
	for dir := own[""]; strings.HasPrefix(dir, mount); dir = filepath.Dir(dir) {
		text, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control")) // a missing file enables nothing
		enabled := strings.Fields(string(text))
		if slices.Contains(enabled, "memory") && slices.Contains(enabled, "io") {
			return controlGroup{memoryDir: dir, diskDir: dir}, nil
		}
	}
	return controlGroup{}, fmt.Errorf("no control group has the controllers: write +memory +io to %s/cgroup.subtree_control", mount)
}

// diskOf returns the numbers of the whole disk that holds dir, since a partition can't be limited.
func diskOf(dir string) (string, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return "", err
	}
	device, err := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	if err != nil {
		return "", fmt.Errorf("find the block device of %s: %w", dir, err)
	}
	if _, err := os.Stat(filepath.Join(device, "partition")); err == nil {
		device = filepath.Dir(device)
	}
	numbers, err := os.ReadFile(filepath.Join(device, "dev"))
	return strings.TrimSpace(string(numbers)), err
}

// setLimits also forbids swapping, which would make room for more page cache.
func (g controlGroup) setLimits(memoryBytes, readsPerSecond int) error {
	set := func(dir, file, text string) error { return os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644) }
	if !g.isVersion2() {
		return errors.Join(set(g.memoryDir, "memory.limit_in_bytes", strconv.Itoa(memoryBytes)),
			set(g.memoryDir, "memory.swappiness", "0"),
			set(g.diskDir, "blkio.throttle.read_iops_device", fmt.Sprintf("%s %d", g.device, readsPerSecond)))
	}
	_ = set(g.memoryDir, "memory.swap.max", "0") // a kernel without swap lacks this file
	return errors.Join(set(g.memoryDir, "memory.max", strconv.Itoa(memoryBytes)),
		set(g.diskDir, "io.max", fmt.Sprintf("%s riops=%d", g.device, readsPerSecond)))
}

// enclose returns a command that enters the group before its program starts, so that the program detects the limit.
func (g controlGroup) enclose(c subprocess.Command) subprocess.Command {
	const script = `echo $$ >"$0/cgroup.procs" && echo $$ >"$1/cgroup.procs" && shift && exec "$@"`
	c.Args = append([]string{"-c", script, g.memoryDir, g.diskDir, c.Path}, c.Args...)
	c.Path = "/bin/sh"
	return c
}

// dropPageCache reclaims the group's page cache. Unlike evictFiles, it also takes the pages that are mapped.
func (g controlGroup) dropPageCache() error {
	if !g.isVersion2() {
		return os.WriteFile(filepath.Join(g.memoryDir, "memory.force_empty"), []byte("0"), 0o644)
	}
	err := os.WriteFile(filepath.Join(g.memoryDir, "memory.reclaim"), []byte("1T"), 0o644)
	if errors.Is(err, unix.EAGAIN) { // the group has had less than that
		return nil
	}
	return err
}

// diskReads counts requests to a disk, and their bytes.
type diskReads struct{ requests, bytes float64 }

// reads returns what the group's programs have read from the disk so far.
func (g controlGroup) reads() (r diskReads, err error) {
	var requestsErr, bytesErr error
	if g.isVersion2() {
		r.requests, requestsErr = g.diskCounter("io.stat", "rios=")
		r.bytes, bytesErr = g.diskCounter("io.stat", "rbytes=")
	} else {
		r.requests, requestsErr = g.diskCounter("blkio.throttle.io_serviced", "Read ")
		r.bytes, bytesErr = g.diskCounter("blkio.throttle.io_service_bytes", "Read ")
	}
	return r, errors.Join(requestsErr, bytesErr)
}

// diskCounter returns the number after a label in the disk's lines. The kernel leaves out a disk that wasn't used yet.
func (g controlGroup) diskCounter(file, label string) (n float64, err error) {
	text, err := os.ReadFile(filepath.Join(g.diskDir, file))
	for line := range strings.Lines(string(text)) {
		if _, rest, found := strings.Cut(line, " "+label); found && strings.HasPrefix(line, g.device+" ") {
			_, err = fmt.Sscan(rest, &n)
			break
		}
	}
	return n, err
}

// evictFiles removes the files of a directory from the page cache, except for pages that a program has mapped.
func evictFiles(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, file := range files {
		f, err := os.Open(filepath.Join(dir, file.Name()))
		if errors.Is(err, fs.ErrNotExist) { // a running node has removed it
			continue
		}
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
			return fmt.Errorf("evict %s from the page cache: %w", f.Name(), err)
		}
	}
	return nil
}
