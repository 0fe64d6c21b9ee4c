//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ringkv/deploy/subprocess"
)

const (
	// A server may use quota of CPU time in each quotaPeriod while it is measured.
	quota, quotaPeriod = 4500 * time.Microsecond, 50 * time.Millisecond
	quotaCores         = float64(quota) / float64(quotaPeriod)
	// ampleQuota is for starting and filling. Go derives GOMAXPROCS from the quota, with a minimum of 2, so a runtime
	// starts as it would under the small one.
	ampleQuota = 2 * quotaPeriod
)

// docker runs a command of Docker. Ctrl-C doesn't interrupt it, or a container could appear after the cleanup.
func docker(input []byte, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker", args...)
	var complaints bytes.Buffer
	cmd.Stdin, cmd.Stderr, cmd.SysProcAttr = bytes.NewReader(input), &complaints, &syscall.SysProcAttr{Setpgid: true}
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("docker %s: %w: %s", args[0], err, bytes.TrimSpace(complaints.Bytes()))
	}
	return strings.TrimSpace(string(output)), nil
}

// emptyImage makes an image without files. A shell removes it with all of its containers when its input ends: at the
// call of remove, or when this program dies in any way.
func emptyImage() (name string, remove func() error, err error) {
	name = "ringkv-bench-" + strings.ToLower(rand.Text())
	emptyArchive := make([]byte, 1024)
	if _, err := docker(emptyArchive, "import", "--change=LABEL "+name+"=1", "-", name); err != nil {
		return "", nil, fmt.Errorf("CPU quotas need Docker on this machine: %w", err)
	}
	cleaner := exec.Command("sh", "-c",
		`read -r line; docker ps -aq --filter "label=$0" | xargs -r docker rm -f; docker rmi "$0"`, name)
	cleaner.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cleaner.StdinPipe()
	if err != nil {
		return "", nil, err
	}
	return name, func() error {
		if err := errors.Join(input.Close(), cleaner.Wait()); err != nil {
			return fmt.Errorf("remove Docker's image %s and its containers: %w", name, err)
		}
		return nil
	}, cleaner.Start()
}

// containers are ids of Docker.
type containers []string

// do applies a command of Docker to all of them.
func (all containers) do(args ...string) (err error) {
	if len(all) > 0 {
		_, err = docker(nil, slices.Concat(args, all)...)
	}
	return err
}

func quotaFlag(d time.Duration) string { return fmt.Sprint("--cpu-quota=", d.Microseconds()) }

func (all containers) setQuota(d time.Duration) error { return all.do("update", quotaFlag(d)) }

// pids returns the programs in containers that run.
func (all containers) pids() (programs pids, err error) {
	output, err := docker(nil, append([]string{"inspect", "--format={{.State.Pid}}"}, all...)...)
	for text := range strings.FieldsSeq(output) {
		pid, _ := strconv.Atoi(text)
		if pid == 0 || (pids{pid}).CPU() == 0 {
			return nil, fmt.Errorf("a container's process %s isn't visible: Docker must run on this machine", text)
		}
		programs = append(programs, pid)
	}
	return programs, err
}

// startContainers runs each command in a container, which has the host's network and the deployment's directory. The
// programs must be linked statically. into gets Docker's clients, which write the logs and end with their containers.
func (d *deployment) startContainers(image string, commands []subprocess.Command, into *meter) error {
	workDir, err := os.Getwd()
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(d.dir)
	if err != nil {
		return err
	}
	for _, c := range commands {
		program, err := filepath.Abs(c.Path)
		if err != nil {
			return err
		}
		args := []string{"create", "--network=host", "--log-driver=none", "--workdir=" + workDir,
			fmt.Sprintf("--user=%d:%d", os.Getuid(), os.Getgid()),
			fmt.Sprint("--cpu-period=", quotaPeriod.Microseconds()), quotaFlag(ampleQuota),
			fmt.Sprintf("--mount=type=bind,src=%s,dst=%[1]s,readonly", program),
			fmt.Sprintf("--mount=type=bind,src=%s,dst=%[1]s", dir)}
		// A variable without a value is inherited if it is set, as in the other scenarios.
		for _, variable := range append([]string{"GODEBUG=" + awake, "GOMAXPROCS", "GOGC"}, c.Env...) {
			args = append(args, "--env="+variable)
		}
		id, err := docker(nil, slices.Concat(args, []string{image, program}, c.Args)...)
		if err != nil {
			return err
		}
		d.containers = append(d.containers, id)
	}
	for i, c := range commands { // together, so that they found one cluster without a rebalance
		p, err := subprocess.Start(subprocess.Command{Name: c.Name, Log: c.Log, Path: "docker",
			Args: []string{"start", "--attach", d.containers[i]}})
		if err != nil {
			return err
		}
		*into = append(*into, p)
	}
	return nil
}
