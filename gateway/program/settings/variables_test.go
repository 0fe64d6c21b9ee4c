package settings_test

import (
	"flag"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// machineWith returns a machine whose environment has only these variables.
func machineWith(variables ...string) machine.Machine {
	m := machine.Machine{Network: struct{ machine.Network }{}, Env: map[string]string{}}
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		m.Env[name] = value
	}
	return m
}

func serverFlags() *flag.FlagSet {
	fs := flag.NewFlagSet("kvnode", flag.ContinueOnError)
	new(settings.Flags).Add(fs, ":5000")
	fs.String("data", "", "")
	return fs
}

func TestEnvironmentWarnings(t *testing.T) {
	for _, c := range []struct{ variables, ofServer, ofCommand string }{
		{"RINGKV_DATA=/a#b", "", ""},
		{"RINGKV_DATA=/a\t#b", "RINGKV_DATA seems to end in a comment", ""},
		{"RINGKV_DATA=# later", "comment", ""},
		{"CONSUL_HTTP_TOKEN=secret # new", "comment", "comment"},
		{"AWS_SECRET_ACCESS_KEY=secret # new", "", "comment"},
		{"RINGKV_GATEWAY=gw # new", "", "comment"},
		{"PS1=root # ", "", ""},
		{"RINGKV_DATA_DIR=/a", "RINGKV_DATA_DIR has no effect: did you mean RINGKV_DATA?", ""},
		{"RINGKV_TRUST_LOOPBAK=false", "mean RINGKV_TRUST_LOOPBACK?", ""},
		{"RINKGV_DATA=/a", "mean RINGKV_DATA?", ""},
		{"ringkv_max-value=1", "mean RINGKV_MAX_VALUE?", ""},
		{"CONSUL_HTTP_TOKN=secret", "mean CONSUL_HTTP_TOKEN?", "mean CONSUL_HTTP_TOKEN?"},
		{"RINGKV_GATWAY=gw", "kvnode -h", "mean RINGKV_GATEWAY?"},
		{"RINGKV_GATEWAY2=b,RINGKV_GATEWAY=a", "kvnode -h", ""},
		{"RINGKV_PORT=5001", "RINGKV_PORT has no effect", ""},
		{"RINGKV_PORT=tcp://10.0.0.1:8001,RINGKV_PORT_8001_TCP_PROTO=tcp,RINGKV_GATEWAY_SERVICE_HOST=10.0.0.1," +
			"RINGKV_SERVICE_PORT_HTTP=8001", "", ""},
		{"RINGKV_VERSION=1,RINGKV_EMPTY=,CONSUL_GRPC_ADDR=a", "", ""},
	} {
		for fs, want := range map[*flag.FlagSet]string{serverFlags(): c.ofServer, nil: c.ofCommand} {
			got := strings.Join(settings.EnvironmentWarnings(machineWith(strings.Split(c.variables, ",")...), fs), "\n")
			if !strings.Contains(got, want) || (want == "" && got != "") || strings.Contains(got, "secret") {
				t.Errorf("%s, in the command: %t: got %q, want %q", c.variables, fs == nil, got, want)
			}
		}
	}
}

func TestEachVariableExplainsABadValue(t *testing.T) {
	serverFlags().VisitAll(func(f *flag.Flag) {
		name := "RINGKV_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		err := new(settings.Flags).ParseOn(machineWith(name+"=no"), serverFlags(), nil, nil, "")
		if err != nil && !strings.Contains(err.Error(), "want ") {
			t.Errorf("%s=no: %v, which doesn't say what is valid", name, err)
		}
		m, fs := machineWith(name+"="+f.DefValue+" # as before"), serverFlags()
		said := strings.Join(settings.EnvironmentWarnings(m, fs), "\n")
		if err := new(settings.Flags).ParseOn(m, fs, nil, nil, ""); err != nil {
			said = err.Error()
		}
		if !strings.Contains(said, name+" seems to end in a comment") {
			t.Errorf("a comment in %s gets %q", name, said)
		}
	})
}
