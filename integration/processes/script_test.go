//go:build integration && linux

package processes

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/tier"
)

var recordWith = flag.String("record-with", "", "`directory` with the programs of "+lastRelease+
	", whose output TestAScriptOfTheLastRelease records")

// varying matches versions, times and durations, and the padding of columns that they widen.
var varying = regexp.MustCompile(`\b[0-9a-f]{16}-[0-9a-f]{16}\b|\d{8}T\d{6}Z|` +
	`(\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d(\.\d+)?([+-]\d\d:\d\d)?|[\d.]+ s\b| {2,}`)

// gatewayName matches the gateway in a JSON row's author, whose name has the host and the port.
var gatewayName = regexp.MustCompile(`"gateway":"[^"]+"`)

// Scripts read the standard output and the exit status of commands. The transcript is that of the last release.
func TestAScriptOfTheLastRelease(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	const transcript = "testdata/script-" + lastRelease + ".txt"
	programs := program("")
	if *recordWith != "" {
		programs = *recordWith
	}
	c := NewCluster(t, Options{Gateways: 1, Programs: programs, GatewayEnv: []string{"RINGKV_FROM_CONSUL=m/"}})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	putKey(t, c.Consul.Client.KV(), "m/a", "1")
	script, err := filepath.Abs("testdata/script.sh")
	if err != nil {
		t.Fatal(err)
	}
	var remarks bytes.Buffer
	shell := exec.CommandContext(t.Context(), "sh", script)
	shell.Dir, shell.Stderr = t.TempDir(), &remarks
	shell.Env = append(os.Environ(), "TZ=UTC", "PATH="+programs+":"+os.Getenv("PATH"), "RINGKV_GATEWAY="+c.Address(t, "g1"))
	out, err := shell.Output()
	out = varying.ReplaceAll(out, []byte("~"))
	out = gatewayName.ReplaceAll(out, []byte(`"gateway":"~"`))
	if err == nil && *recordWith != "" {
		err = os.WriteFile(transcript, out, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	// That release counted a key as stored although the restore had found it equal.
	want := []byte(strings.NewReplacer(
		"app/db/ backups\n2 keys stored, 0 left", "app/db/ backups\n1 keys stored, 1 left",
		"-yes audited\n1 keys stored, 0 left", "-yes audited\n0 keys stored, 1 left",
	).Replace(string(read(t, transcript))))
	if !slices.EqualFunc(slices.Collect(bytes.Lines(out)), slices.Collect(bytes.Lines(want)), sameLine) {
		t.Errorf("the output differs from %s:\n%s\nstandard error:\n%s", transcript, out, &remarks)
	}
}

// sameLine reports whether got is the line want. A JSON object may have gained members.
func sameLine(got, want []byte) bool {
	var gotObject, wantObject map[string]any
	if json.Unmarshal(got, &gotObject) != nil || json.Unmarshal(want, &wantObject) != nil {
		return bytes.Equal(got, want)
	}
	return hasMembers(gotObject, wantObject)
}

// hasMembers reports whether the JSON value got is want, apart from further members of objects.
func hasMembers(got, want any) bool {
	members, isObject := want.(map[string]any)
	if !isObject {
		return reflect.DeepEqual(got, want)
	}
	object, _ := got.(map[string]any)
	for name, member := range members {
		if value, ok := object[name]; !ok || !hasMembers(value, member) {
			return false
		}
	}
	return true
}
