// Package settings is the configuration and start-up code that ringkv's programs share: flags and
// their environment variables, the logger, the advertised address, the Consul client, the version
// number and the exit status. Flags of a single program are in that program's config.go. Start
// reading at Main.
package settings

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"ringkv/gateway/auth/consulacl"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/protocol/record"
)

// Bytes is a flag value for a size, written as 1MiB, as 1Mi like in Kubernetes, or as a plain number of bytes.
type Bytes int64

// String implements flag.Value.
func (b *Bytes) String() string { return humantext.Size(int64(*b)) }

// Set implements flag.Value.
func (b *Bytes) Set(text string) error {
	if strings.HasSuffix(text, "i") {
		text += "B"
	}
	n, err := units.RAMInBytes(text)
	if err != nil || n < 1 {
		return errors.New("want a number of bytes such as 1MiB")
	}
	*b = Bytes(n)
	return nil
}

// List is a flag value for a comma-separated list. An empty string is an empty list.
type List []string

// String implements flag.Value.
func (l *List) String() string { return strings.Join(*l, ",") }

// Set implements flag.Value.
func (l *List) Set(text string) error {
	*l = nil
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			*l = append(*l, part)
		}
	}
	if len(*l) == 0 && text != "" {
		return errors.New("want values with commas between them")
	}
	return nil
}

const aboutFlags = `Every flag can also be set in the environment: -max-value as RINGKV_MAX_VALUE.
The flag takes precedence. Consul's own variables apply too: CONSUL_HTTP_ADDR
(default 127.0.0.1:8500), CONSUL_HTTP_TOKEN and others.
All units of size are binary: 400MB, 400M and 400MiB are the same.
-version, as the only argument, prints the version.`

// ParseOn sets the flags of fs from args, and those that args lacks from m's environment variables RINGKV_<FLAG>. It adds
// to Warnings what is wrong with both. For -h it writes about and the flags to out, and returns flag.ErrHelp. Every other
// error is one line for the user.
func (f *Flags) ParseOn(m machine.Machine, fs *flag.FlagSet, args []string, out io.Writer, about string) error {
	fs.SetOutput(io.Discard)
	given := FlagValues{}
	err := given.Parse(fs, args)
	if err == nil {
		err = cmp.Or(checkQuotedFlags(given), setFromEnvironment(m, fs), CheckQuotedVariables(m, fs))
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
		if err := PrintHelp(out, about+"\n\n"+aboutFlags+"\n\nFlags:\n"); err != nil {
			return err
		}
		return cmp.Or(PrintFlags(fs, out), flag.ErrHelp)
	case err != nil:
		return errors.New(withClosestFlag(fs, explainValue(fs, err.Error()), "help", "version"))
	case fs.NArg() > 0:
		return fmt.Errorf("unexpected argument %q: all settings are flags, see -h", fs.Arg(0))
	}
	repeats, err := given.CheckRepeats()
	f.Warnings = slices.Concat(f.Warnings, repeats, EnvironmentWarnings(m, fs), f.memoryWarnings(m))
	return err
}

// Explain rewrites an error message of package flag, so that it says which values the flag accepts
// instead of "parse error", and which flag an unknown one resembles.
func Explain(fs *flag.FlagSet, what string) string {
	return withClosestFlag(fs, explainValue(fs, what), "help")
}

// explainValue is the part of Explain for invalid values.
func explainValue(fs *flag.FlagSet, what string) string {
	if before, _, found := strings.Cut(what, "slog: "); found {
		return before + "want debug, info, warn or error"
	}
	before, vague := strings.CutSuffix(what, "parse error")
	if !vague {
		return what
	}
	fs.VisitAll(func(f *flag.Flag) {
		got, ok := f.Value.(flag.Getter)
		if !ok || (!strings.Contains(before, " -"+f.Name+": ") &&
			!strings.Contains(before, `"`+f.Name+`" from environment`)) {
			return
		}
		switch got.Get().(type) {
		case time.Duration:
			what = before + "want a time with its unit, such as 500ms, 2s or 1m"
		case bool:
			what = before + "want true or false"
		case int:
			what = before + "want a whole number"
		}
	})
	return what
}

// A UsageError is a configuration error: the flags contradict each other or don't fit this machine,
// and no work was attempted. Main exits with status 2 for it.
type UsageError struct{ Problem string }

func (e *UsageError) Error() string { return e.Problem }

var nameForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9-]{0,62}$`)

// CheckListen validates a listen address. The error names the flag -addr.
func CheckListen(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("-addr %q: want host:port or :port", addr)
	}
	// An empty port is rejected because net.Listen would take it for 0.
	if _, err := net.LookupPort("tcp", port); err != nil || port == "" {
		return fmt.Errorf("-addr %q: want a port from 1 to 65535, or 0 for any that is free", addr)
	}
	return nil
}

// hostForm matches the host names that can be dialled.
var hostForm = regexp.MustCompile(`^[\pL\pN._-]+$`)

func isPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

// maxAddr limits the length of an address. With -nodes, a node's address is also its id, which is
// sent with every request.
const maxAddr = 100

// checkDial validates the addresses of a flag that other programs will dial.
func checkDial(flag string, addrs ...string) error {
	for i, addr := range addrs {
		if slices.Contains(addrs[:i], addr) {
			return fmt.Errorf("-%s names %s twice", flag, addr)
		}
		if len(addr) > maxAddr {
			return fmt.Errorf("-%s: %.40q... is longer than %d bytes", flag, addr, maxAddr)
		}
		host, port, err := net.SplitHostPort(addr)
		ip, noIP := netip.ParseAddr(host)
		valid := hostForm.MatchString(host)
		if noIP == nil { // netip accepts any characters in an IPv6 zone
			valid = ip.Zone() == "" || hostForm.MatchString(ip.Zone())
		}
		if err != nil || !valid || !isPort(port) {
			return fmt.Errorf("-%s: %q is no host:port that others can dial", flag, addr)
		}
		if ip.Unmap().IsUnspecified() {
			return fmt.Errorf("-%s: %s means every address of a host, and can't be dialled: "+
				"name one", flag, addr)
		}
	}
	return nil
}

// Flags holds the settings that nodes and gateways have in common.
type Flags struct {
	Addr, Advertise, Service string
	Replicas                 int
	Nodes                    List // static membership; empty if Consul is used
	MaxValue                 Bytes
	Memory                   Bytes // overrules the detected memory limit; 0 if it isn't given
	MaxSkew                  time.Duration
	Trust                    consulacl.Trust
	TrustLoopback            bool
	TrustLoopbackGiven       bool   // the operator has set TrustLoopback, and so has considered local proxies
	HostNames                List   // further DNS names of this program: see OwnNames
	CertFile, KeyFile        string // TLS certificate and key for HTTPS clients
	LogLevel                 slog.Level
	LogFormat                string
	AccessLog                bool

	Warnings []string // messages about settings that have no effect or look mistaken, logged at start-up

	added bool // Add was called. Flags that are filled by hand need no MaxSkew
}

// Add defines the flags in fs. addr is the default listen address.
func (f *Flags) Add(fs *flag.FlagSet, addr string) {
	fs.DurationVar(&f.MaxSkew, "max-clock-skew", record.DefaultMaxSkew,
		"maximum clock skew, the same on all nodes and gateways. A node rejects writes whose timestamp is more "+
			"than this ahead of its clock. Point-in-time reads allow for this much skew, and for at least 5s. Higher "+
			"values tolerate worse clocks, but let a wrong clock do more harm")
	f.MaxValue, f.added = 8<<20, true
	fs.StringVar(&f.Addr, "addr", addr, "listen `address`, as host:port or :port")
	fs.StringVar(&f.Advertise, "advertise", "",
		"`host:port` that is registered in Consul, and at which others reach this node or gateway. If empty, the "+
			"address is derived from -addr and the host's addresses")
	fs.IntVar(&f.Replicas, "replicas", 3,
		"replication factor: the `number` of nodes that store each key. Once all nodes run with a higher "+
			"number, the cluster raises it; it never falls. Gateways follow the cluster, but with -nodes it must be "+
			"the same everywhere. Each replica costs disk space, and one more write for each PUT")
	fs.Var(&f.Nodes, "nodes",
		"static membership: the `addresses` of all nodes as host:port, separated by commas, for a "+
			"fixed ring without Consul")
	fs.StringVar(&f.Service, "service", "ringkv-node",
		"Consul service `name` of the nodes, which also identifies the cluster")
	fs.Var(&f.MaxValue, "max-value",
		"maximum `size` of a value. It must be the same on all nodes and gateways. Larger values "+
			"take more memory. Never lower it below the size of a stored value, which would "+
			"become unreadable")
	fs.Var(&f.Memory, "memory",
		"`size` of the memory that this node or gateway may use, which bounds a node's keys and a gateway's "+
			"connections. It overrides the detected limit: that of the cgroup, or else the machine's memory. "+
			"If it exceeds the real limit, the process may be OOM-killed before it rejects any requests")
	f.Trust = consulacl.AutoTrust()
	fs.Var(&f.Trust, "trust",
		"`clients` that need no Consul ACL token: auto, none, loopback, any, or a list with networks such as "+
			"auto,10.0.0.0/8. \"auto\" trusts nobody if Consul has ACLs, and otherwise local clients and the listed "+
			"networks. With -nodes, the list must also cover the nodes and gateways. With \"any\", everyone who can "+
			"reach this node or gateway can read and write all keys")
	fs.BoolVar(&f.TrustLoopback, "trust-loopback", true,
		"treat requests from loopback addresses as local. Set this to false if a reverse proxy on the same machine "+
			"doesn't add X-Forwarded-For, since that proxy's clients would count as local. An explicit true "+
			"confirms that there is no such proxy, and ends the reminder in ringkv status")
	fs.Var(&f.HostNames, "host-names",
		"comma-separated DNS `names` by which clients address this node or gateway, such as kv.corp.internal. "+
			"Requests from browsers and Node.js are trusted only if they use one of these names, the machine's "+
			"host name, the name in -advertise, an IP address, a name without dots or one below .consul. List only "+
			"domains that you control, since web pages on a listed domain are trusted too")
	fs.StringVar(&f.CertFile, "tls-cert-file", "",
		"PEM `file` with the TLS certificate that is served to HTTPS clients. It is reloaded when "+
			"it changes")
	fs.StringVar(&f.KeyFile, "tls-key-file", "", "PEM `file` with the private key of -tls-cert-file")
	fs.TextVar(&f.LogLevel, "log-level", slog.LevelInfo,
		"minimum log `level`: debug, info, warn or error")
	fs.StringVar(&f.LogFormat, "log-format", "text", "log `format`: text or json")
	fs.BoolVar(&f.AccessLog, "access-log", false,
		"log each request of a client with its keys, outcome and token's accessor, at any -log-level. Tokens' secrets "+
			"and values are never logged. Nodes serve keys too, so an audit needs it on all nodes and gateways. It "+
			"costs CPU time and about 300 bytes of log for each request")
}

// HTTPS reports whether the program has a certificate for its clients.
func (f *Flags) HTTPS() bool { return f.CertFile != "" }

// OwnNames returns the DNS names by which clients may address the program.
func (f *Flags) OwnNames() []string { return append(Names(f.Advertise), f.HostNames...) }

// Check validates the flags, and returns all problems joined in one error.
func (f *Flags) Check() error {
	var errs []error
	if f.Replicas < 1 || f.Replicas > 16 {
		errs = append(errs, fmt.Errorf("-replicas %d: want 1 to 16", f.Replicas))
	}
	if f.MaxValue > 64<<20 {
		errs = append(errs, fmt.Errorf("-max-value %v: want at most 64MiB", &f.MaxValue))
	}
	if f.added && f.MaxSkew <= 0 {
		errs = append(errs, fmt.Errorf("-max-clock-skew %v: want more than 0", f.MaxSkew))
	}
	if f.LogFormat != "text" && f.LogFormat != "json" {
		errs = append(errs, fmt.Errorf("-log-format %q: want text or json", f.LogFormat))
	}
	if !nameForm.MatchString(f.Service) {
		errs = append(errs, fmt.Errorf("-service %q: want letters, digits and dashes, 63 at most",
			f.Service))
	}
	if (f.CertFile == "") != (f.KeyFile == "") {
		errs = append(errs,
			errors.New("-tls-cert-file and -tls-key-file belong together: give both"))
	}
	for _, name := range f.HostNames {
		if !hostForm.MatchString(name) {
			errs = append(errs, fmt.Errorf("-host-names %.100q: want a whole name such as kv.corp.internal, "+
				"without a scheme, a port or a *", name))
		}
	}
	if f.Advertise != "" {
		errs = append(errs, checkDial("advertise", f.Advertise))
	}
	return errors.Join(append(errs, f.checkMemory(), CheckListen(f.Addr), checkDial("nodes", f.Nodes...))...)
}

// Logger returns the logger that the flags describe, writing to out. It waits for out: see program.WithLog.
func (f *Flags) Logger(out io.Writer) *slog.Logger {
	opt := &slog.HandlerOptions{Level: f.LogLevel}
	if f.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(out, opt))
	}
	return slog.New(slog.NewTextHandler(out, opt))
}

// Given returns the names of the flags that were set, on the command line or in the environment.
func Given(fs *flag.FlagSet) map[string]bool {
	given := map[string]bool{}
	fs.Visit(func(f *flag.Flag) { given[f.Name] = true })
	return given
}
