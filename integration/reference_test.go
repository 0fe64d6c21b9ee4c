package integration

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var updateReference = flag.Bool("update", false, "rewrite the reference instead of comparing it")

const referencePage = root + "/deploy/docs/reference.md"

// TestReferenceIsUpToDate generates the reference from the programs' -h and /metrics, and compares
// it with the committed page. A scan of the source then finds what the programs didn't show.
func TestReferenceIsUpToDate(t *testing.T) {
	r := &reference{t: t, flags: map[string]bool{}, common: map[flagRow]bool{}}
	r.printf("%s", referenceIntro)
	for _, name := range []string{"kvnode", "kvgateway", "ringkv"} {
		r.program(name)
	}
	r.environment()
	r.metrics(scrapeAll(t))
	r.checkAgainstSource()
	if t.Failed() {
		return
	}
	if *updateReference {
		if err := os.WriteFile(referencePage, []byte(r.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if committed := read(t, referencePage); committed != r.String() {
		t.Errorf("%s is stale: run `make reference`", referencePage)
		for line := range strings.Lines(r.String()) {
			if !strings.Contains(committed, line) {
				t.Log("it lacks:", strings.TrimSpace(line))
			}
		}
	}
}

const referenceIntro = `# Reference

Every flag, command, environment variable and metric: [kvnode](#kvnode), [kvgateway](#kvgateway),
[ringkv](#ringkv), [environment variables](#environment-variables), [metrics](#metrics).
A flag without a default is empty, 0 or false unless it is set.

Other pages have the tables of [errors](reference-errors.md), [limits](reference-limits.md),
[permissions](reference-permissions.md) and [formats](reference-formats.md).

This page is generated from the programs. To change it, edit the help in the source, and run
` + "`make reference`.\n"

// A reference is the page while it is being generated.
type reference struct {
	strings.Builder
	t     *testing.T
	flags map[string]bool // the flags that have a row, both as "kvnode -addr" and as "-addr"
	// common has the rows of the servers' flags, so that kvgateway's section doesn't repeat those of kvnode.
	common map[flagRow]bool
}

func (r *reference) printf(format string, args ...any) { fmt.Fprintf(r, format, args...) }

func (r *reference) table(columns ...string) {
	r.printf("\n| %s |\n|%s\n", strings.Join(columns, " | "), strings.Repeat(" --- |", len(columns)))
}

// row adds a row to a table. Its last cell is the description, which must not be empty.
func (r *reference) row(cells ...string) {
	if cells[len(cells)-1] == "" {
		r.t.Errorf("%s has no help", cells[0])
	}
	for _, cell := range cells {
		r.printf("| %s ", strings.ReplaceAll(cell, "|", `\|`))
	}
	r.printf("|\n")
}

// asCode formats the words as a list of code spans, leaving out empty ones.
func asCode(words ...string) string {
	var spans []string
	for _, word := range words {
		if word != "" {
			spans = append(spans, "`"+word+"`")
		}
	}
	return strings.Join(spans, ", ")
}

// asProse puts text on one line, and escapes what Markdown would take for markup.
func asProse(text string) string {
	return strings.NewReplacer("*", `\*`, "<", `\<`).Replace(strings.Join(strings.Fields(text), " "))
}

var (
	// A flag as package flag prints it: name, argument, and help on the lines below.
	flagHelp    = regexp.MustCompile(`(?m)^  (-[\w-]+)( \S+)?((?:\n    \t.*|\t.*)+)`)
	flagDefault = regexp.MustCompile(`\s*\(default "?([^()"]*)"?\)$`)
)

// program adds a program and its commands. A line of its -h lists a command if it begins with the
// program and the command, and either is indented or has the description in a second column.
func (r *reference) program(name string) {
	program := r.help(name, "")
	r.printf("\n## %s\n", name)
	r.usage(program.usage)
	r.serverFlags(name, program.flags)

	listed := regexp.MustCompile(`(?m)^(?: +` + name + ` ([a-z]+)|` + name + ` ([a-z][a-z-]*).*  )`)
	var commands []helpPage
	done := map[string]bool{}
	for _, m := range listed.FindAllStringSubmatch(program.usage, -1) {
		if command := m[1] + m[2]; !done[command] {
			done[command] = true
			commands = append(commands, r.help(name, command))
		}
	}
	shared := findSharedFlags(commands)
	r.sharedFlags(name, shared, commands)
	for _, c := range commands {
		r.printf("\n### %s %s\n", name, c.command)
		if strings.Contains(program.usage, c.usage) {
			r.printf("\nSee [%s](#%[1]s) for the usage.\n", name)
		} else {
			r.usage(c.usage)
		}
		r.commandFlags(name, c, shared)
	}
}

// A helpPage is the -h of a program, or of one of its commands.
type helpPage struct {
	command string // empty for the program itself
	usage   string // the text without the flags
	flags   []flagRow
}

// help runs a program or command with -h, and notes its flags for checkAgainstSource.
func (r *reference) help(program, command string) helpPage {
	line := strings.TrimSpace(program+" "+command) + " -h"
	out, status := runProgram(r.t, line)
	usage := strings.TrimSpace(flagHelp.ReplaceAllString(out, ""))
	usage = strings.TrimSpace(strings.TrimSuffix(usage, "Flags:"))
	if status != 0 || usage == "" {
		r.t.Errorf("%s exits with %d and prints %q, want 0 and a description", line, status, out)
	}
	flags := parseFlags(out)
	for _, f := range flags {
		r.flags[program+" "+f.name], r.flags[f.name] = true, true
		if f.help == "" {
			r.t.Errorf("%s has no help for %s", line, f.name)
		}
	}
	return helpPage{command, usage, flags}
}

func (r *reference) usage(text string) {
	r.printf("\n```text\n%s\n```\n", strings.ReplaceAll(text, " \n", "\n"))
}

// A flagRow is what -h says about one flag.
type flagRow struct{ name, argument, byDefault, help string }

func parseFlags(help string) (rows []flagRow) {
	for _, m := range flagHelp.FindAllStringSubmatch(help, -1) {
		f := flagRow{name: m[1], argument: m[2], help: asProse(m[3])}
		if d := flagDefault.FindStringSubmatch(f.help); d != nil {
			f.help, f.byDefault = strings.TrimSuffix(f.help, d[0]), d[1]
		}
		rows = append(rows, f)
	}
	return rows
}

// serverFlags adds a table of the flags of kvnode or kvgateway. It only names those that an earlier table has.
func (r *reference) serverFlags(program string, flags []flagRow) {
	if len(flags) == 0 {
		return
	}
	var repeated []string
	r.table("Flag", "Default", "Description")
	for _, f := range flags {
		if r.common[f] {
			repeated = append(repeated, f.name)
			continue
		}
		r.row(asCode(f.name+f.argument), asCode(f.byDefault), f.help)
		r.common[f] = true
	}
	if len(repeated) > 0 {
		r.printf("\n%s also takes these flags, which are described under [kvnode](#kvnode):\n%s.\n",
			program, asCode(repeated...))
	}
}

// title returns the flag with its argument, and its default if it has one.
func (f flagRow) title() string {
	if f.byDefault == "" {
		return asCode(f.name + f.argument)
	}
	return asCode(f.name+f.argument) + " (default " + asCode(f.byDefault) + ")"
}

// cutHelp returns the flag with only the first sentence of its help, and the rest of the help.
func (f flagRow) cutHelp() (first flagRow, rest string) {
	f.help, rest, _ = strings.Cut(f.help, ". ")
	return f, rest
}

// A sharedFlag is a flag of several commands whose help begins with the same sentence in all of them.
type sharedFlag struct {
	commands []string
	rests    map[string][]string // the commands, by the rest of their help
}

// findSharedFlags returns the shared flags, by the first result of cutHelp.
func findSharedFlags(commands []helpPage) map[flagRow]*sharedFlag {
	shared := map[flagRow]*sharedFlag{}
	for _, c := range commands {
		for _, f := range c.flags {
			first, rest := f.cutHelp()
			if shared[first] == nil {
				shared[first] = &sharedFlag{rests: map[string][]string{}}
			}
			s := shared[first]
			s.commands, s.rests[rest] = append(s.commands, c.command), append(s.rests[rest], c.command)
		}
	}
	maps.DeleteFunc(shared, func(_ flagRow, s *sharedFlag) bool { return len(s.commands) == 1 })
	return shared
}

// describe returns the first sentence of the help once, and then what follows it for each command.
func (s *sharedFlag) describe(first string) string {
	text := first
	for _, rest := range slices.Sorted(maps.Keys(s.rests)) {
		if rest != "" && len(s.rests) == 1 {
			text += ". " + rest
		} else if rest != "" {
			text += ".<br>" + asCode(s.rests[rest]...) + ": " + rest
		}
	}
	return text
}

// gatewayFlag is a flag of nearly all of ringkv's commands, so their sections don't name it.
const gatewayFlag = "-gateway"

// sharedFlags adds the table of the flags that several commands of a program have.
func (r *reference) sharedFlags(program string, shared map[flagRow]*sharedFlag, commands []helpPage) {
	if len(shared) == 0 {
		return
	}
	r.printf("\n### Shared flags of %s's commands\n", program)
	r.table("Flag", "Commands", "Description")
	for _, f := range slices.SortedFunc(maps.Keys(shared), func(a, b flagRow) int {
		return cmp.Or(cmp.Compare(a.title(), b.title()), cmp.Compare(a.help, b.help))
	}) {
		takenBy := asCode(shared[f].commands...)
		if f.name == gatewayFlag {
			var others []string
			for _, c := range commands {
				if !slices.Contains(shared[f].commands, c.command) {
					others = append(others, c.command)
				}
			}
			takenBy = strings.TrimSuffix("all but "+asCode(others...), " but ")
		}
		r.row(f.title(), takenBy, shared[f].describe(f.help))
	}
}

// commandFlags adds a list of a command's own flags, and the names of its shared ones.
func (r *reference) commandFlags(program string, c helpPage, shared map[flagRow]*sharedFlag) {
	var list, names []string
	for _, f := range c.flags {
		if first, _ := f.cutHelp(); shared[first] == nil {
			list = append(list, "- "+f.title()+": "+f.help)
		} else if f.name != gatewayFlag {
			names = append(names, f.name)
		}
	}
	if len(names) > 0 {
		list = append(list, "- [Shared flags](#shared-flags-of-"+program+"s-commands): "+asCode(names...))
	}
	if len(list) > 0 {
		r.printf("\n%s\n", strings.Join(list, "\n"))
	}
}

// variables describes the environment variables other than those of the servers' flags. They have no
// help in the programs, so checkAgainstSource holds this table against what the programs read.
var variables = []struct{ name, readBy, help string }{
	{"RINGKV_GATEWAY", "ringkv", "default of `-gateway`"},
	{"RINGKV_FROM_*", "ringkv", "token and TLS settings for the source of [`ringkv mirror`](#ringkv-mirror)"},
	{"RINGKV_ADDR", "kvnode, kvgateway", "default of `-addr`, also for kvnode's commands"},
	{"CONSUL_HTTP_ADDR", "all", "address of the Consul agent; `127.0.0.1:8500` if unset. For ringkv, " +
		"the gateway's address, unless a Consul agent responds there. `-gateway` and " +
		"`RINGKV_GATEWAY` take precedence"},
	{"CONSUL_HTTP_TOKEN", "all", "Consul ACL token. Nodes and gateways present it to Consul, ringkv to " +
		"the gateway, and kvnode's commands to the node"},
	{"CONSUL_HTTP_TOKEN_FILE", "all", "file with the token. Unless it is empty, it takes precedence " +
		"over `CONSUL_HTTP_TOKEN`. Nodes and gateways read it again for each request to Consul"},
	{"CONSUL_HTTP_AUTH", "all", "`user:password` for HTTP basic authentication"},
	{"CONSUL_HTTP_SSL", "all", "`true` connects by HTTPS. ringkv ignores it for its default gateway"},
	{"CONSUL_HTTP_SSL_VERIFY", "all", "`false` skips the verification of the server's certificate"},
	{"CONSUL_CACERT", "all", "PEM file with the CA certificate that verifies the server. Nodes and gateways reload " +
		"it when it changes"},
	{"CONSUL_CAPATH", "all", "directory of CA certificates that verify the server"},
	{"CONSUL_TLS_SERVER_NAME", "all", "server name for SNI and for verifying the certificate"},
	{"CONSUL_CLIENT_CERT", "all", "PEM file with a TLS client certificate. Nodes and gateways reload " +
		"it when it changes"},
	{"CONSUL_CLIENT_KEY", "all", "PEM file with the private key of `CONSUL_CLIENT_CERT`"},
	{"CONSUL_NAMESPACE", "kvnode, kvgateway", "the one namespace of Consul Enterprise that the cluster serves, and " +
		"in which tokens are checked; `default` if unset. Tested only against a mock of Consul Enterprise"},
	{"CONSUL_PARTITION", "kvnode, kvgateway", "the admin partition of `CONSUL_NAMESPACE`; `default` if unset"},
	{"GOGC", "kvnode, kvgateway", "Go's garbage collection target. If unset, a gateway uses 400. A node keeps a " +
		"small heap ballast to collect less often, and lowers the target, down to 10, as its number of keys grows"},
	{"GOMEMLIMIT", "kvnode, kvgateway", "Go's soft memory limit. If unset, a gateway derives a limit from " +
		"`-max-inflight` and its live memory. It only tunes garbage collection: `-memory` bounds keys and connections"},
	{"GOMAXPROCS", "kvnode, kvgateway", "threads that run Go code at once. If unset, a gateway with two CPUs uses " +
		"one thread, and two under heavy load"},
	{"NOTIFY_SOCKET", "kvnode, kvgateway", "systemd sets it for `Type=notify`, and the node or gateway reports its " +
		"start there"},
	{"VISUAL", "ringkv", "editor for `edit`, which may have arguments"},
	{"EDITOR", "ringkv", "default of `VISUAL`; `vi` if both are unset"},
	{"XDG_CONFIG_HOME", "ringkv", "where `apply` looks for the user's `git/config` and `git/ignore`; `~/.config` if unset"},
	{"GIT_CONFIG_GLOBAL", "ringkv", "the file in which `apply` looks for Git's `core.excludesFile`; `~/.gitconfig` if unset"},
	{"NO_COLOR", "ringkv", "any value but an empty one turns off the colours of tables and diffs"},
	{"TERM", "ringkv", "`dumb` turns off colours"},
	{"TZ", "ringkv", "time zone for printed times, and for time arguments without a zone"},
	{"TMPDIR", "ringkv", "directory for temporary files, such as those of `backup`, `restore`, `import`, " +
		"`edit` and of plans; `/tmp` if unset"},
	{"RINGKV_TEMPORARY_DIRS", "ringkv", "colon-separated directories that are deleted when the systemd unit or the " +
		"job ends. `backup` and `restore` reject a PLACE in these directories"},
	{"AWS_ENDPOINT_URL", "ringkv", "URL of the S3 service for `backup` and `restore`; Amazon's if unset"},
	{"AWS_ENDPOINT_URL_S3", "ringkv", "URL of the S3 service; takes precedence over `AWS_ENDPOINT_URL`"},
	{"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ringkv", "if `true`, `backup` and `restore` fail while an " +
		"endpoint URL is set, since the settings conflict"},
	{"AWS_USE_DUALSTACK_ENDPOINT", "ringkv", "if `true`, requests to Amazon S3 go to its dual-stack names, which have IPv6"},
	{"RINGKV_S3_ADDRESSING_STYLE", "ringkv", "where requests to S3 name the bucket: `virtual` in the host name, `path` " +
		"in the path. The default `auto` is `virtual` at Amazon, Google and Alibaba, and `path` elsewhere"},
	{"AWS_CA_BUNDLE", "ringkv", "file of CA certificates that are trusted for S3, besides the system's"},
	{"AWS_DEFAULT_REGION", "ringkv", "default of `AWS_REGION`, if an endpoint is set"},
	{"AWS_REGION", "ringkv", "region of the S3 bucket, unless the service names another. If unset, the service is asked for it"},
	{"AWS_ACCESS_KEY_ID", "ringkv", "access key for S3, unless `-s3-role` is given"},
	{"AWS_SECRET_ACCESS_KEY", "ringkv", "secret key for `AWS_ACCESS_KEY_ID`"},
	{"AWS_SESSION_TOKEN", "ringkv", "session token, if `AWS_ACCESS_KEY_ID` is temporary"},
}

func (r *reference) environment() {
	r.printf("\n## Environment variables\n\n" +
		"Each flag of [kvnode](#kvnode) and [kvgateway](#kvgateway) has a variable: `RINGKV_` and its name in\n" +
		"capitals, with `_` for `-`. The flag takes precedence. Consul's variables configure the connection to\n" +
		"the Consul agent in nodes and gateways, and the connection to the gateway in ringkv.\n")
	r.table("Variable", "Read by", "Description")
	for _, v := range variables {
		r.row(asCode(v.name), v.readBy, v.help)
	}
	r.printf("\nOnly a kvnode that was built for tests, with `-tags faults`, reads `RINGKV_FAULT_KILL` and\n" +
		"`RINGKV_FAULT_SEGMENT_BYTES`: see [faults.go](../../node/server/faults.go).\n")
}

func (r *reference) metrics(all map[string]*exportedMetric) {
	r.printf("\n## Metrics\n\nNodes and gateways serve these metrics at `/metrics`, beside the standard `go_*` and " +
		"`process_*` metrics\nof Prometheus' Go client. A counter with labels may be absent until its first event. " +
		"Metrics\nthat are marked *Consul* are absent with `-nodes`. `ringkv_wire_client_*` describe " +
		"connections\nto nodes, and `ringkv_wire_server_*` the connections that a node has accepted.\n")
	names := slices.Sorted(maps.Keys(all))
	for _, section := range []string{ofBoth, "Metrics of kvnode", "Metrics of kvgateway"} {
		r.printf("\n### %s\n", section)
		r.table("Metric and labels", "Type", "Description")
		for _, name := range names {
			m := all[name]
			if m.section() != section {
				continue
			}
			if len(m.labels) > 0 {
				name += "{" + strings.Join(slices.Sorted(maps.Keys(m.labels)), ",") + "}"
			}
			kind := m.kind
			if !m.withoutConsul {
				kind += ", *Consul*"
			}
			r.row(asCode(name), kind, asProse(m.help))
		}
	}
}

const ofBoth = "Metrics of both programs"

// section returns the heading below which the page has the metric.
func (m *exportedMetric) section() string {
	if len(m.programs) == 1 {
		return "Metrics of " + slices.Collect(maps.Keys(m.programs))[0]
	}
	return ofBoth
}
