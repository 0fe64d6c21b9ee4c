package settings_test

import (
	"flag"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
)

func TestQuotesAndCommentsInASettingStopTheStart(t *testing.T) {
	for _, c := range []struct{ variable, arg, want string }{
		{variable: `RINGKV_CONSUL_KEYS="vault/"`, want: "RINGKV_CONSUL_KEYS is in quotes"},
		{variable: `RINGKV_CONSUL_KEYS='vault/,locks/' `, want: "quotes"},
		{variable: `RINGKV_CONSUL_KEYS=locks/, "vault/"`, want: "quotes"},
		{variable: `RINGKV_CONSUL_KEYS=“vault/”`, want: "quotes"},
		{variable: `RINGKV_CONSUL_KEYS=""`, want: "quotes"},
		{variable: `RINGKV_CONSUL_KEYS=vault/ # for Vault`, want: "comment"},
		{variable: `RINGKV_DATA="/secret"`, want: "RINGKV_DATA is in quotes"},
		{variable: `CONSUL_HTTP_TOKEN="secret"`, want: "CONSUL_HTTP_TOKEN is in quotes"},
		{variable: `CONSUL_HTTP_SSL="true"`, want: "quotes"},
		{arg: `-consul-keys="vault/"`, want: "-consul-keys is in quotes"},

		{variable: `RINGKV_CONSUL_KEYS=bob's/,"a"/,a#b`},
		{variable: `RINGKV_CONSUL_KEYS="vault/"`, arg: "-consul-keys=vault/"},
		{variable: `RINGKV_LABEL="Zeus" #2, "EU"`},
		{arg: `-label="Zeus"`},
		{variable: `RINGKV_GATEWAY="gw"`},
		{variable: `CONSUL_HTTP_AUTH=bob:a,"b",c`},
	} {
		fs := serverFlags()
		fs.Var(new(settings.List), "consul-keys", "")
		fs.String("label", "", "")
		err := new(settings.Flags).ParseOn(machineWith(c.variable), fs, strings.Fields(c.arg), nil, "")
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s %s: %v", c.variable, c.arg, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret")):
			t.Errorf("%s %s: %v, want %q without the value", c.variable, c.arg, err, c.want)
		}
	}
}

func TestEachVariableInQuotesIsRejected(t *testing.T) {
	serverFlags().VisitAll(func(f *flag.Flag) {
		name := "RINGKV_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		err := new(settings.Flags).ParseOn(machineWith(name+`="`+f.DefValue+`"`), serverFlags(), nil, nil, "")
		if err == nil || !strings.Contains(err.Error(), name+" is in quotes") {
			t.Errorf("quotes in %s get %v", name, err)
		}
	})
	for _, name := range []string{"RINGKV_GATEWAY", "RINGKV_TEMPORARY_DIRS", "CONSUL_HTTP_ADDR"} {
		if settings.CheckQuotedVariables(machineWith(name+`="a"`), nil) == nil {
			t.Errorf("the command takes %s in quotes", name)
		}
	}
}

func TestWhiteSpaceAroundAVariableIsNoPartOfIt(t *testing.T) {
	parse := func(variable string) (zone string, _ error) {
		fs := flag.NewFlagSet("test", flag.ContinueOnError)
		fs.StringVar(&zone, "zone", "default", "")
		fs.String("data", "", "")
		err := new(settings.Flags).ParseOn(machineWith(variable), fs, nil, nil, "")
		return zone, err
	}
	for value, want := range map[string]string{"east ": "east", "\teast\r\n": "east", "east 1": "east 1", " ": "default"} {
		if got, err := parse("RINGKV_ZONE=" + value); got != want || err != nil {
			t.Errorf("RINGKV_ZONE=%q sets %q (%v), want %q", value, got, err, want)
		}
	}
	for value, isValid := range map[string]bool{"/data ": false, "/my data": true} {
		if _, err := parse("RINGKV_DATA=" + value); (err == nil) != isValid {
			t.Errorf("RINGKV_DATA=%q gets %v", value, err)
		}
	}
}
