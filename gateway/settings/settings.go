// Package settings has what both programs share at their start: flags that can be set in the
// environment, the logger, the address to advertise, and the exit status. Start reading at Main.
package settings

import (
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
	"github.com/peterbourgon/ff/v3"

	"ringkv/gateway/record"
)

// Bytes is a number of bytes, given as 1MiB, 512KiB or plainly.
type Bytes int64

// String implements flag.Value.
func (b *Bytes) String() string { return strings.ReplaceAll(units.BytesSize(float64(*b)), " ", "") }

// Set implements flag.Value.
func (b *Bytes) Set(text string) error {
	n, err := units.RAMInBytes(text)
	if err != nil || n < 1 {
		return errors.New("want a number of bytes such as 1MiB")
	}
	*b = Bytes(n)
	return nil
}

// List is a flag's values with commas between them, none for an empty text.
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

const aboutFlags = "Each flag has a variable: -max-value is RINGKV_MAX_VALUE. The flag wins.\n" +
	"Consul's own variables count, too: CONSUL_HTTP_ADDR (127.0.0.1:8500 without it), " +
	"CONSUL_HTTP_TOKEN, and others.\n" +
	"-version alone prints the version."

// Parse reads args, and for each flag that they lack its twin RINGKV_<FLAG> from the environment.
// Asked for help it writes about, and the flags, to out, and returns flag.ErrHelp. Every other
// error is one line for the user.
func Parse(fs *flag.FlagSet, args []string, out io.Writer, about string) error {
	fs.SetOutput(io.Discard)
	err := ff.Parse(fs, args, ff.WithEnvVarPrefix("RINGKV"))
	switch {
	case errors.Is(err, flag.ErrHelp):
		if _, err := fmt.Fprintf(out, "%s\n\n%s\n\nFlags:\n", about, aboutFlags); err != nil {
			return err
		}
		fs.SetOutput(out)
		fs.PrintDefaults()
		return flag.ErrHelp
	case err != nil:
		// ff has wrapped the error in where it comes from, which says nothing to the user.
		return errors.New(explain(fs, errors.Unwrap(err).Error()))
	case fs.NArg() > 0:
		return fmt.Errorf("unexpected argument %q: all settings are flags, see -h", fs.Arg(0))
	}
	return nil
}

// explain returns what was wrong with a flag, with what the flag takes in place of package flag's
// "parse error".
func explain(fs *flag.FlagSet, what string) string {
	if before, _, found := strings.Cut(what, "slog: "); found {
		return before + "want debug, info, warn or error"
	}
	before, vague := strings.CutSuffix(what, "parse error")
	if !vague {
		return what
	}
	fs.VisitAll(func(f *flag.Flag) {
		got, ok := f.Value.(flag.Getter)
		if !ok || !strings.Contains(before, " -"+f.Name+": ") &&
			!strings.Contains(before, `"`+f.Name+`" from environment`) {
			return
		}
		switch got.Get().(type) {
		case time.Duration:
			what = before + "want a time with its unit, such as 500ms, 2s or 1m"
		case int:
			what = before + "want a whole number"
		}
	})
	return what
}

// A UsageError says that flags contradict each other, or the machine they are given on: nothing was
// tried.
type UsageError struct{ Problem string }

func (e *UsageError) Error() string { return e.Problem }

var nameForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9-]{0,62}$`)

// CheckListen says what is wrong with a listen address.
func CheckListen(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("-addr %q: want host:port or :port", addr)
	}
	if _, err := net.LookupPort("tcp", port); err != nil || port == "" {
		// which net.Listen takes for 0
		return fmt.Errorf("-addr %q: want a port from 1 to 65535, or 0 for any that is free", addr)
	}
	return nil
}

// hostForm is what a name looks like that can be dialled.
var hostForm = regexp.MustCompile(`^[\pL\pN._-]+$`)

func isPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

// maxAddr bounds an address, which with a fixed list is a node's id as well, and travels with each
// request.
const maxAddr = 100

// checkDial says what is wrong with addresses that others are to dial.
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
		if noIP == nil { // a zone may have any characters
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

// Flags are those that nodes and gateways have in common.
type Flags struct {
	Addr, Advertise, Service string
	Replicas                 int
	Nodes                    List // a fixed ring in place of Consul
	MaxValue                 Bytes
	MaxSkew                  time.Duration
	Trust                    Trust
	TrustLoopback            bool
	CertFile, KeyFile        string // for clients that speak HTTPS
	LogLevel                 slog.Level
	LogFormat                string

	Warnings []string // of flags that have no effect
}

// Add adds the flags to fs. addr is where the program listens by default.
func (f *Flags) Add(fs *flag.FlagSet, addr string) {
	fs.DurationVar(&f.MaxSkew, "max-clock-skew", record.DefaultMaxSkew,
		"maximum clock skew, the same on all nodes and gateways. Nodes reject versions that are "+
			"further ahead of their clock, and history keeps this margin, 5s at least. Higher "+
			"values tolerate worse clocks, but let a wrong clock do more harm")
	f.MaxValue = 8 << 20
	fs.StringVar(&f.Addr, "addr", addr, "HTTP listen `address`")
	fs.StringVar(&f.Advertise, "advertise", "",
		"`host:port` for Consul and the nodes. Found from -addr and the host if empty")
	fs.IntVar(&f.Replicas, "replicas", 3, "`copies` of each key, the same on all programs. "+
		"Each one costs disk space, and a write for each PUT")
	fs.Var(&f.Nodes, "nodes", "`host:port,...` of all nodes: a fixed ring without Consul")
	fs.StringVar(&f.Service, "service", "ringkv-node",
		"`name` of the nodes' service in Consul. It names the cluster")
	fs.Var(&f.MaxValue, "max-value", "`bytes` of the largest value, the same on all programs. "+
		"Larger ones take more memory. "+
		"Never lower it below what is stored: that can't be read any more")
	fs.Var(&f.Trust, "trust", "`who` needs no Consul token: any (the default), loopback, networks "+
		"such as loopback,10.0.0.0/8, or none. With any, everybody who reaches this program can read "+
		"and write all keys")
	fs.BoolVar(&f.TrustLoopback, "trust-loopback", true, "false if a proxy on this machine hands "+
		"on requests. Then no request counts as one from this machine")
	fs.StringVar(&f.CertFile, "tls-cert-file", "", "`file` with the certificate for clients that "+
		"speak HTTPS, in PEM. It is read again once it has changed")
	fs.StringVar(&f.KeyFile, "tls-key-file", "", "`file` with the certificate's key, in PEM")
	fs.TextVar(&f.LogLevel, "log-level", slog.LevelInfo,
		"`level` from which on is logged: debug, info, warn or error")
	fs.StringVar(&f.LogFormat, "log-format", "text",
		"`format` of the log: text, or json for machines")
}

// HTTPS reports whether the program has a certificate for its clients.
func (f *Flags) HTTPS() bool { return f.CertFile != "" }

// Check says what is wrong with the flags.
func (f *Flags) Check() error {
	var errs []error
	if f.Replicas < 1 || f.Replicas > 16 {
		errs = append(errs, fmt.Errorf("-replicas %d: want 1 to 16", f.Replicas))
	}
	if f.MaxValue > 64<<20 {
		errs = append(errs, fmt.Errorf("-max-value %v: want at most 64MiB", &f.MaxValue))
	}
	if f.MaxSkew <= 0 {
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
	if f.Advertise != "" {
		errs = append(errs, checkDial("advertise", f.Advertise))
	}
	return errors.Join(append(errs, CheckListen(f.Addr), checkDial("nodes", f.Nodes...))...)
}

// Logger returns the logger that the flags describe, writing to out.
func (f *Flags) Logger(out io.Writer) *slog.Logger {
	opt := &slog.HandlerOptions{Level: f.LogLevel}
	if f.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(out, opt))
	}
	return slog.New(slog.NewTextHandler(out, opt))
}

// Given returns the flags of fs that were set, be it in the environment.
func Given(fs *flag.FlagSet) map[string]bool {
	given := map[string]bool{}
	fs.Visit(func(f *flag.Flag) { given[f.Name] = true })
	return given
}
