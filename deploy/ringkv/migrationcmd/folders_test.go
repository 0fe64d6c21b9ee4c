//go:build unix

package migrationcmd

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/internal/clitest"
)

func TestAdoptAndRelease(t *testing.T) {
	const (
		plan    = `200 {"keys":3,"copies":2,"deletes":1}`
		planned = "3 keys: 2 to copy, 1 to delete in ringkv.\n"
		moved   = `200 {"keys":3,"held_seconds":0.52}`
		strays  = `200 {"keys":3,"copies":2,"deletes":1,"replaced_in_ringkv":["a/\n"],"replaced_in_ringkv_count":2}`
		refused = `409 {"error":"conflict","outcome":"none","detail":"a lock is held"}`

		declared = "Nothing is copied. The keys that ringkv has now become the values, however old they are.\n"
	)
	for _, tt := range []struct {
		args      string
		responses []string // one for each request that the command may send
		status    int
		out, says string
		last      string // the query of the last request
	}{
		{args: "adopt -yes a&b/", responses: []string{plan, moved}, says: "through the gateway",
			out:  planned + "a&b/ is in ringkv. Requests waited 0.5 s.\n",
			last: "folder=a%26b%2F&hold=5s&to=ringkv"},
		{args: "release -all -yes -replace -hold 1m", last: "folder=&hold=1m0s&replace=&to=consul",
			responses: []string{
				`200 {"keys":1,"written_in_consul":["a\u001b[2J\n"],"written_in_consul_count":3}`, moved},
			out: `"a\x1b[2J\n" was written in Consul after the switch, and will be replaced` +
				"\n… and 2 more keys\n1 key: 0 to copy, 0 to delete in Consul.\n" +
				"* is in Consul. Requests waited 0.5 s.\n"},
		{args: "adopt \x1b/", responses: []string{`200 {"already":true}`, `200 ["\u001b/k"]`},
			out: `"\x1b/" is in ringkv already.` + "\n"},
		{args: "adopt a/", responses: []string{plan}, status: 1, out: planned, says: "Add -yes",
			last: "folder=a%2F&hold=5s&obstacles=&plan=&to=ringkv"},
		{args: "adopt a/", responses: []string{strays}, status: 1, out: planned,
			says: "will be replaced or deleted:\nringkv:   \"a/\\n\"\nringkv:   … and 1 more\n"},
		{args: "adopt -yes a/", responses: []string{plan, strays}, says: "has been replaced",
			out: planned + "a/ is in ringkv. Requests waited 0.0 s.\n"},
		{args: "adopt -replace a/", responses: []string{plan}, status: 1, out: planned, says: "Add -yes",
			last: "folder=a%2F&hold=5s&obstacles=&plan=&replace=&to=ringkv"},
		{args: "adopt -no-copy -include-locked a/", responses: []string{`200 {"left_in_consul":2}`}, status: 1, out: declared,
			says: "no longer see 2 keys", last: "folder=a%2F&hold=5s&include-locked=&no-copy=&obstacles=&plan=&to=ringkv"},
		{args: "adopt -no-copy a/", responses: []string{`200 {}`}, status: 1, out: declared, says: "is the name right?"},
		{args: "adopt -no-copy a/", responses: []string{`200 {"revived_locks":["a/l"],"revived_locks_count":1}`},
			status: 1, out: declared, says: "delete the key afterwards:\nringkv:   a/l\n"},
		{args: "release a/", responses: []string{`200 {"keys":1,"ended_locks":["a/l"],"ended_locks_count":1}`}, status: 1,
			out: "1 key: 0 to copy, 0 to delete in Consul.\n", says: "may have written them:\nringkv:   a/l\n"},
		{args: "release -replace a/", responses: []string{refused}, status: 1,
			last: "folder=a%2F&hold=5s&obstacles=&plan=&replace=&to=consul"},
		{args: "adopt -yes -split a/", responses: []string{`200 {"obstacles":["one","two"],"obstacle_count":3}`},
			status: 1, says: "one\nringkv: two\nringkv: … and 1 more\n",
			last: "folder=a%2F&hold=5s&obstacles=&plan=&sample=&split=&to=ringkv"},
		{args: "adopt -yes -dry-run a/", responses: []string{plan}, out: planned,
			last: "folder=a%2F&hold=5s&obstacles=&plan=&to=ringkv"},
		{args: "adopt -yes -q a/", responses: []string{`200 {"keys":3,"sampled_bytes":7}`, moved},
			last: "folder=a%2F&hold=5s&include-locked=false&sampled-bytes=7&to=ringkv"},
		{args: "adopt -yes -q -include-locked a/", responses: []string{`200 {"keys":3,"sampled_bytes":7}`, moved},
			last: "folder=a%2F&hold=5s&include-locked=true&sampled-bytes=7&to=ringkv"},
		{args: "adopt -yes a/", responses: []string{refused}, status: 1, says: "a lock is held"},
		{args: "adopt -yes a/", responses: []string{plan, refused}, status: 1, out: planned,
			says: "a/ was not moved: a lock is held"},
		{args: "adopt -yes a/", responses: []string{plan, `504 {"error":"outcome_unknown","outcome":"unknown"}`},
			status: 1, out: planned, says: "ringkv folders shows where a/ is now"},
		{args: "adopt -yes a/", responses: []string{plan, ""}, status: 1, out: planned,
			says: "ringkv folders shows where a/ is now"},
		{args: "adopt -yes a/", responses: []string{`404 {"error":"not_found"}`}, status: 1, says: "no older than"},
		{args: "adopt -yes", status: 2, says: "ringkv adopt -all"},
		{args: "release -yes app", status: 2, says: "with its slash"},
		{args: "adopt -all a/", status: 2, says: "leave out FOLDER"},
		{args: "adopt a/ b/", status: 2, says: "unexpected argument"},
		{args: "adopt -hold 10ms a/", status: 2, says: "1s to 5m"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			requests := clitest.ScriptedFolders(t, tt.responses...)
			clitest.PipeIn(t, "y\n") // which is no terminal
			clitest.NewSession(t).Expect(tt.status, tt.out, tt.says, strings.Fields(tt.args)...)
			got := requests()
			if len(got) != len(tt.responses) || (tt.last != "" && got[len(got)-1] != "POST /folders?"+tt.last) {
				t.Errorf("the requests are %q, want %d, the last with %q", got, len(tt.responses), tt.last)
			}
		})
	}
}

func TestFolders(t *testing.T) {
	since := time.Date(2026, 12, 24, 14, 5, 12, 0, time.Local).Format(time.RFC3339)
	const table = "FOLDER   IN      SINCE\n*        Consul  2026-12-24 14:05:12\n" +
		`"a\tb/"  ringkv  2026-12-24 14:05:12` + "\n"
	for _, tt := range []struct {
		more      string
		status    int
		out, says string
	}{
		{more: `"move":null`},
		{more: `"move":{"folder":"\n/","to":"consul"}`,
			out: `"\n/" is moving to Consul, or its move was interrupted` + "\n"},
		{more: `"written_in_consul":["a\tb/\u202e"],"written_in_consul_count":1`, status: 1,
			out: `"a\tb/\u202e" was written in Consul after the switch` + "\n", says: "delete the keys in Consul"},
		{more: `"other_gateways":["g\r"]`, status: 1, out: `gateway "g\r" has another -from-consul` + "\n",
			says: "restart them"},
		{more: `"consul_error":"down\u001b"`, status: 1, says: `other gateways: "down\x1b"`},
	} {
		t.Run(tt.more, func(t *testing.T) {
			clitest.ScriptedFolders(t, fmt.Sprintf(`200 {"folders":{"":{"in":"consul","since":%[1]q},`+
				`"a\tb/":{"in":"ringkv","since":%[1]q}},%s}`, since, tt.more))
			clitest.NewSession(t).Expect(tt.status, table+tt.out, tt.says, "folders")
		})
	}
	clitest.NewSession(t).Expect(2, "", "unexpected argument", "folders", "app/")
}

func TestRmReachesAnOddNameInConsul(t *testing.T) {
	for status, want := range map[int]string{200: "<nil>", 409: "may not delete it in Consul"} {
		sent := ""
		_, _, err := clitest.Play(t, changecmd.Rm, []string{"m//a"}, func(r *http.Request, body string) (int, io.Reader) {
			if r.URL.Path != "/v1/txn" {
				return 501, strings.NewReader(`{"error":"not_supported","outcome":"none","detail":"still in Consul"}`)
			}
			if sent = body; !strings.Contains(body, "delete") {
				return 200, strings.NewReader(`{"Results":[{"KV":{}}]}`)
			}
			return status, strings.NewReader(`{"Results":null}`)
		})
		if !strings.Contains(fmt.Sprint(err), want) || !strings.Contains(sent, `"Verb":"delete","Key":"m//a"`) {
			t.Errorf("with %d, rm sends %s and says %v", status, sent, err)
		}
	}
}
