//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// newLoopDisk mounts an empty ext4 file system of that size, and returns its directory. It is removed when the scenario
// ends. The loop device bypasses the page cache of its backing file, so that a read of this disk is one of the real disk.
func (s *scale) newLoopDisk(ctx context.Context, bytes int64) (dir string, err error) {
	dir, err = os.MkdirTemp(s.dir, "disk-")
	if err != nil {
		return "", err
	}
	image, mounted := filepath.Join(dir, "image"), filepath.Join(dir, "mounted")
	if err := errors.Join(os.Mkdir(mounted, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, bytes)); err != nil {
		return "", err
	}
	if _, err := runAsRoot(ctx, "mkfs.ext4", "-q", "-m", "0", "-E", "lazy_journal_init=1", image); err != nil {
		return "", err
	}
	device, err := runAsRoot(ctx, "losetup", "--find", "--show", "--direct-io=on", image)
	if err != nil {
		return "", err
	}
	// The image is sparse, so its inode tables read as zeros, and the kernel needn't write them meanwhile.
	_, mountErr := runAsRoot(ctx, "mount", "-o", "noinit_itable", device, mounted)
	// A device that is in use is detached once it is unmounted.
	_, detachErr := runAsRoot(context.WithoutCancel(ctx), "losetup", "--detach", device)
	if mountErr != nil {
		return "", errors.Join(mountErr, os.RemoveAll(dir))
	}
	s.cleanups = append(s.cleanups, func() error {
		if _, err := runAsRoot(context.WithoutCancel(ctx), "umount", mounted); err != nil {
			return err
		}
		return os.RemoveAll(dir)
	})
	return mounted, detachErr
}

// usedBytes returns how much of the file system at dir is in use.
func usedBytes(dir string) (float64, error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return 0, fmt.Errorf("read the disk usage of %s: %w", dir, err)
	}
	return float64(stat.Blocks-stat.Bfree) * float64(stat.Bsize), nil
}

// runAsRoot runs a command that only root may, and returns its output.
func runAsRoot(ctx context.Context, name string, args ...string) (string, error) {
	var warnings strings.Builder
	command := exec.CommandContext(ctx, name, args...)
	command.Stderr = &warnings
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s. Run this scenario as root, outside a container", name, err, &warnings)
	}
	return strings.TrimSpace(string(out)), nil
}
