package integration

import (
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

This page is generated from the programs. To change it, edit the help in the source, and run
` + "`make reference`.\n"

// A reference is the page while it is being generated.
type reference struct {
	strings.Builder
	t     *testing.T
	flags map[string]bool // the flags that have a row, both as "kvnode -addr" and as "-addr"
	// common has the rows that later sections don't repeat: the flags of the servers, and ringkv's -gateway.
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
	r.printf("\n## %s\n", name)
	usage := r.help(name, "")
	if name == "ringkv" {
		r.gatewayFlag()
	}
	listed := regexp.MustCompile(`(?m)^(?: +` + name + ` ([a-z]+)|` + name + ` ([a-z]+).*  )`)
	done := map[string]bool{}
	for _, m := range listed.FindAllStringSubmatch(usage, -1) {
		if command := name + " " + m[1] + m[2]; !done[command] {
			done[command] = true
			r.printf("\n### %s\n", command)
			r.help(command, usage)
		}
	}
}

// help adds the -h of a program or command, and returns its text without the flags. That text is
// left out if it only repeats a part of programUsage.
func (r *reference) help(command, programUsage string) string {
	out, status := runProgram(r.t, command+" -h")
	usage := strings.TrimSpace(flagHelp.ReplaceAllString(out, ""))
	usage = strings.TrimSpace(strings.TrimSuffix(usage, "Flags:"))
	if status != 0 || usage == "" {
		r.t.Errorf("%s -h exits with %d and prints %q, want 0 and a description", command, status, out)
	}
	name, _, isCommand := strings.Cut(command, " ")
	if strings.Contains(programUsage, usage) {
		r.printf("\nSee [%s](#%[1]s) for the usage.\n", name)
	} else {
		r.printf("\n```text\n%s\n```\n", strings.ReplaceAll(usage, " \n", "\n"))
	}
	var own []flagRow
	var repeated []string
	for _, f := range parseFlags(out) {
		r.flags[name+" "+f.name], r.flags[f.name] = true, true
		if r.common[f] {
			repeated = append(repeated, f.name)
		} else {
			own = append(own, f)
		}
	}
	if isCommand {
		r.commandFlags(own)
		return usage
	}
	r.serverFlags(own)
	if len(repeated) > 0 {
		r.printf("\n%s also takes these flags, which are described under [kvnode](#kvnode):\n%s.\n",
			name, asCode(repeated...))
	}
	return usage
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

// serverFlags adds a table of the flags of kvnode or kvgateway, which have an environment variable each.
func (r *reference) serverFlags(rows []flagRow) {
	for i, f := range rows {
		if i == 0 {
			r.table("Flag", "Default", "Variable", "Description")
		}
		variable := "RINGKV" + strings.ToUpper(strings.ReplaceAll(f.name, "-", "_"))
		r.row(asCode(f.name+f.argument), asCode(f.byDefault), asCode(variable), f.help)
		r.common[f] = true
	}
}

func (r *reference) commandFlags(rows []flagRow) {
	for i, f := range rows {
		if i == 0 {
			r.table("Flag", "Default", "Description")
		}
		r.row(asCode(f.name+f.argument), asCode(f.byDefault), f.help)
	}
}

// gatewayFlag adds ringkv's -gateway once for all commands.
func (r *reference) gatewayFlag() {
	out, _ := runProgram(r.t, "ringkv get -h")
	for _, f := range parseFlags(out) {
		if f.name == "-gateway" {
			r.printf("\nEvery command that talks to the cluster takes this flag:\n")
			r.commandFlags([]flagRow{f})
			r.common[f] = true
		}
	}
}

// variables describes the environment variables other than those of the servers' flags. They have no
// help in the programs, so checkAgainstSource holds this table against what the programs read.
var variables = []struct{ name, readBy, help string }{
	{"RINGKV_GATEWAY", "ringkv", "default of `-gateway`"},
	{"RINGKV_ADDR", "kvnode, kvgateway", "default of `-addr`, also for kvnode's commands"},
	{"CONSUL_HTTP_ADDR", "all", "address of the Consul agent; `127.0.0.1:8500` if unset. For ringkv, " +
		"the gateway's address, unless a Consul agent answers there. `-gateway` and " +
		"`RINGKV_GATEWAY` take precedence"},
	{"CONSUL_HTTP_TOKEN", "all", "Consul ACL token. Nodes and gateways present it to Consul, ringkv to " +
		"the gateway, and kvnode's commands to the node"},
	{"CONSUL_HTTP_TOKEN_FILE", "all", "file with the token. Unless it is empty, it takes precedence " +
		"over `CONSUL_HTTP_TOKEN`. Nodes and gateways read it again for each request to Consul"},
	{"CONSUL_HTTP_AUTH", "all", "`user:password` for HTTP basic authentication"},
	{"CONSUL_HTTP_SSL", "all", "`true` connects by HTTPS. ringkv ignores it for its default gateway"},
	{"CONSUL_HTTP_SSL_VERIFY", "all", "`false` skips the verification of the server's certificate"},
	{"CONSUL_CACERT", "all", "PEM file with the CA certificate that verifies the server"},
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
		"`-max-inflight` and its live memory"},
	{"GOMAXPROCS", "kvnode, kvgateway", "threads that run Go code at once. If unset, a gateway with two CPUs uses " +
		"one thread, and two under heavy load"},
	{"NOTIFY_SOCKET", "kvnode, kvgateway", "systemd sets it for `Type=notify`, and the node or gateway reports its " +
		"start there"},
	{"VISUAL", "ringkv", "editor for `edit`, which may have arguments"},
	{"EDITOR", "ringkv", "default of `VISUAL`; `vi` if both are unset"},
	{"TZ", "ringkv", "time zone for printed times, and for time arguments without a zone"},
	{"TMPDIR", "ringkv", "directory for temporary files, such as those of `backup`, `restore`, `import`, " +
		"`edit` and of plans; `/tmp` if unset"},
	{"RINGKV_TEMPORARY_DIRS", "ringkv", "colon-separated directories that are deleted when the systemd unit or the " +
		"job ends. `backup` and `restore` refuse a PLACE in these directories"},
	{"AWS_ENDPOINT_URL", "ringkv", "URL of the S3 service for `backup` and `restore`; Amazon's if unset"},
	{"AWS_ENDPOINT_URL_S3", "ringkv", "URL of the S3 service; takes precedence over `AWS_ENDPOINT_URL`"},
	{"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ringkv", "if `true`, `backup` and `restore` refuse to run while an " +
		"endpoint URL is set, since the settings conflict"},
	{"AWS_USE_DUALSTACK_ENDPOINT", "ringkv", "if `true`, requests to Amazon S3 go to its dual-stack names, which have IPv6"},
	{"RINGKV_S3_ADDRESSING_STYLE", "ringkv", "where requests to S3 name the bucket: `virtual` in the host name, `path` " +
		"in the path. The default `auto` is `virtual` at Amazon, Google and Alibaba, and `path` elsewhere"},
	{"AWS_CA_BUNDLE", "ringkv", "file of CA certificates that are trusted for S3, besides the system's"},
	{"AWS_DEFAULT_REGION", "ringkv", "default of `AWS_REGION`, if an endpoint is set"},
	{"AWS_REGION", "ringkv", "region of the S3 bucket. If unset, the service is asked for it"},
	{"AWS_ACCESS_KEY_ID", "ringkv", "access key for S3, unless `-s3-role` is given"},
	{"AWS_SECRET_ACCESS_KEY", "ringkv", "secret key for `AWS_ACCESS_KEY_ID`"},
	{"AWS_SESSION_TOKEN", "ringkv", "session token, if `AWS_ACCESS_KEY_ID` is temporary"},
}

func (r *reference) environment() {
	r.printf("\n## Environment variables\n\n" +
		"Each flag of [kvnode](#kvnode) and [kvgateway](#kvgateway) has the `RINGKV_` variable that its\n" +
		"row names. The flag takes precedence. Consul's variables configure the connection to the Consul\n" +
		"agent in nodes and gateways, and the connection to the gateway in ringkv.\n")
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
	for _, deprecated := range []bool{false, true} {
		if deprecated {
			r.printf("\n### Deprecated metrics\n\nThese remain for existing alerts and dashboards.\n")
		}
		r.table("Metric", "Type", "Labels", "Program", "Description")
		for _, name := range slices.Sorted(maps.Keys(all)) {
			m := all[name]
			if strings.HasPrefix(m.help, "Deprecated") != deprecated {
				continue
			}
			program := "both"
			if len(m.programs) == 1 {
				program = slices.Collect(maps.Keys(m.programs))[0]
			}
			if !m.withoutConsul {
				program += ", *Consul*"
			}
			r.row(asCode(name), m.kind,
				asCode(slices.Sorted(maps.Keys(m.labels))...), program, asProse(m.help))
		}
	}
}
