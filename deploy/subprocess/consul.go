//go:build unix

package subprocess

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// A Consul is one Consul server that listens on the loopback interface.
type Consul struct {
	Name string
	Dir  string // directory for the server's data and log
	// Ports are the HTTP port, the server RPC port and the LAN gossip port.
	Ports  [3]int
	Memory bool     // dev mode: keeps nothing on disk, and starts faster
	Args   []string // extra flags, which override those that Command sets
}

// Addr returns the host:port of its HTTP API.
func (c Consul) Addr() string { return Loopback(c.Ports[0]) }

// Command returns the command that starts the server. Unless Memory is set, its data survives a
// restart.
func (c Consul) Command() (Command, error) {
	path, err := FindConsul()
	if err != nil {
		return Command{}, err
	}
	args := []string{
		"agent", "-node=" + c.Name, "-bind=127.0.0.1", "-client=127.0.0.1",
		fmt.Sprintf("-http-port=%d", c.Ports[0]), fmt.Sprintf("-server-port=%d", c.Ports[1]),
		fmt.Sprintf("-serf-lan-port=%d", c.Ports[2]), "-serf-wan-port=-1",
		"-dns-port=-1", "-grpc-port=-1", "-grpc-tls-port=-1", "-log-level=warn",
		`-hcl=check_update_interval = "0s"`, // so that the UI shows a check's output at once
		"-hcl=leave_on_terminate = false", "-hcl=disable_update_check = true",
	}
	if c.Memory {
		args = append(args, "-dev")
	} else {
		args = append(args, "-server", "-bootstrap-expect=1",
			"-data-dir="+filepath.Join(c.Dir, c.Name), "-hcl=performance { raft_multiplier = 1 }")
	}
	env := []string{"CHECKPOINT_DISABLE=1"} // disables the online check for updates
	// A build of 1.14 from source that is on PATH gets the router of the releases, as one by make consul has.
	if built, err := buildinfo.ReadFile(path); err == nil && strings.HasPrefix(built.Main.Version, "v1.14.") {
		env = append(env, "GODEBUG=httpmuxgo121=1")
	}
	return Command{
		Name: c.Name, Path: path, Args: append(args, c.Args...), Env: env,
		Log: filepath.Join(c.Dir, c.Name+".log"),
	}, nil
}

// FindConsul returns the path of the consul executable: the one on PATH, or else bin/consul in the
// working directory or one of its parents.
func FindConsul() (string, error) {
	if path, err := exec.LookPath("consul"); err == nil {
		return filepath.Abs(path)
	}
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if path, err := exec.LookPath(filepath.Join(dir, "bin", "consul")); err == nil {
			return path, nil
		}
	}
	return "", errors.New("there is no consul on PATH: make consul puts one into bin/")
}

// Loopback returns host:port of a port of the loopback interface.
func Loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
