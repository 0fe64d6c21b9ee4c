package kvtest

import (
	_ "embed"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// This file deals with the differences between versions of Consul.

//go:embed testdata/acfa3fe3.txt
var recording string

// recordedAnswers returns the recorded answers of a block by their request. A request that is repeated has several.
func recordedAnswers(t *testing.T, block string) map[string][]string {
	_, lines, _ := strings.Cut(recording, "\n== "+block+"\n")
	lines, _, _ = strings.Cut(lines, "\n== ")
	answers := map[string][]string{}
	for line := range strings.Lines(lines) {
		request, quoted, _ := strings.Cut(strings.TrimSpace(line), "\t")
		answer, err := strconv.Unquote(quoted)
		if err != nil {
			t.Fatalf("%s\nin the recording: want a request, a tab, and an answer in quotes", clip(line))
		}
		answers[request] = append(answers[request], answer)
	}
	return answers
}

var rankedCreateIndex = regexp.MustCompile(`"CreateIndex":[#+]?\d+`)

// asRecorded removes the values of CreateIndex from an answer, since the recording has none.
func asRecorded(answer string) string {
	return rankedCreateIndex.ReplaceAllString(answer, `"CreateIndex"`)
}

var (
	conflictingFlags = regexp.MustCompile(`(Conflicting flags: .*)\n$`)
	olderWording     = strings.NewReplacer("; charset=utf-8", "",
		"anonymous token lacks", "token with AccessorID '00000000-0000-0000-0000-000000000002' lacks",
		". The anonymous token is used implicitly when a request does not specify a token.", "",
		// These come from encoding/json, in any Consul that is built with Go 1.27.
		"struct field .0.KV.Key of", "struct field KVTxnOp.KV.Key of",
		"json: cannot unmarshal string into Go struct field .0.KV.Value of type []uint8: ", "")
)

// inOlderWording undoes in an answer what Consul, and the Go that builds it, have changed in their wording since Consul 1.14.
func inOlderWording(answer string) string {
	return olderWording.Replace(conflictingFlags.ReplaceAllString(answer, "$1"))
}

// refusesTxnKey reports whether a Consul after 1.22.3 has refused a transaction that ringkv runs. From then on, the two
// may have different keys.
func (a *answer) refusesTxnKey() bool { return strings.HasPrefix(a.body, "Invalid key in transaction") }
