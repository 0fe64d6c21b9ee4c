// Generated calls each operation of openapi.yaml at the gateway with the given URL, through the client that build.sh
// generates. It fails if an operation isn't called: add a line to main. TestGeneratedClient in ../../processes runs it.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"reflect"
	"strings"
	"time"

	_ "github.com/oapi-codegen/runtime" // the generated code imports it
)

func main() {
	c, err := NewClientWithResponses(os.Args[1], WithHTTPClient(&http.Client{Timeout: time.Minute}))
	expect(err == nil, err)
	ctx, yes, no, body := context.Background(), new(true), new(false), strings.NewReader

	first := ok(c.PutKeyWithBodyWithResponse(ctx, "app/a", nil, "text/plain", body("1"))).JSON200.Version
	ifFirst := &PutKeyParams{IfMatch: &first}
	second := ok(c.PutKeyWithBodyWithResponse(ctx, "app/a", ifFirst, "text/plain", body("2"))).JSON200.Version
	late, err := c.PutKeyWithBodyWithResponse(ctx, "app/a", ifFirst, "text/plain", body("3"))
	expect(err == nil && late.ApplicationproblemJSON412 != nil, err)
	expect(ok(c.GetKeyWithResponse(ctx, "app/a", &GetKeyParams{Raw: no, Stale: no})).JSON200.Value == "2")
	expect(string(ok(c.GetKeyWithResponse(ctx, "", &GetKeyParams{Key: new("app/a"), Raw: yes})).Body) == "2")
	ok(c.HeadKeyWithResponse(ctx, "app/a", nil))
	expect(len(ok(c.ListFolderWithResponse(ctx, "app/", &ListFolderParams{Recursive: yes})).JSON200.Keys) == 2)
	expect(len(ok(c.ListFolderWithResponse(ctx, "", nil)).JSON200.Folders) == 1)
	changes := lines[Changes]([]byte(`{"keys":[{"key":"app/new","value":"v"}]}`), 1)[0]
	applied := ok(c.ApplyChangesWithResponse(ctx, "app/", &ApplyChangesParams{DryRun: no}, changes)).JSON200.Version
	expect(ok(c.DeleteKeyWithResponse(ctx, "app/new", &DeleteKeyParams{IfMatch: applied})).JSON200.Deleted)
	expect(lines[WatchEnd](ok(c.WatchWithResponse(ctx, "app/", &WatchParams{Once: yes})).Body, 4)[3].Keys == 2)
	refused, err := c.WatchWithResponse(ctx, "app/", &WatchParams{Cursor: new("x")})
	expect(err == nil && refused.ApplicationproblemJSON4XX != nil, err)
	lines[struct{}](ok(c.GetUsageWithResponse(ctx, &GetUsageParams{Prefix: new("app/")})).Body, 2)
	expect(ok(c.CheckSyntaxWithResponse(ctx, "app/a.json", nil, CheckSyntaxJSONRequestBody{Value: "{"})).JSON200.Broken)
	ok(c.GetLocksWithResponse(ctx, nil))

	lines[LogEntry](ok(c.GetLogWithResponse(ctx, "app/a", &GetLogParams{Since: &first})).Body, 2)
	expect(ok(c.GetKeyAtWithResponse(ctx, first, "app/a", nil)).JSON200.Value == "1")
	ok(c.UndoWithBodyWithResponse(ctx, "app/a", &UndoParams{To: first, IfMatch: &second}, "", nil))
	changes.Keys[0].Value = nil
	ok(c.UndoWithResponse(ctx, "app/", &UndoParams{To: *applied}, changes))

	cut := ok(c.GetCutWithResponse(ctx, nil)).JSON200.Time.Format(time.RFC3339Nano)
	lines[Record](ok(c.ExportAtWithResponse(ctx, cut, nil)).Body, 3)
	export := string(ok(c.ExportWithResponse(ctx, nil)).Body)
	const ndjson = "application/x-ndjson"
	expect(ok(c.ImportDryRunWithBodyWithResponse(ctx, nil, ndjson, body(export))).JSON200.Kept == 3)
	ok(c.CheckRoomWithBodyWithResponse(ctx, "application/json", body(`{"17":{"memory":240,"disk":300}}`)))
	expect(ok(c.CheckHistoryWithBodyWithResponse(ctx, nil, "application/json", body(`{"17":{"replaced":1}}`))).JSON200.Fits)
	expect(ok(c.ImportWithBodyWithResponse(ctx, &ImportParams{Replace: yes}, ndjson, body(export))).JSON200.Stored == 3)

	changes.Keys[0].Value = new("planned")
	plan := BeginRolloutJSONRequestBody{Service: "web", Machines: []string{"m1"}, Waves: []int{1}, Change: changes}
	renewal := &RenewRolloutParams{Id: ok(c.BeginRolloutWithResponse(ctx, "app/", nil, plan)).JSON200.Id}
	ok(c.RenewRolloutWithResponse(ctx, "app/", renewal, RenewRolloutJSONRequestBody{Reached: new(1)}))
	expect(len(*ok(c.ListRolloutsWithResponse(ctx, nil)).JSON200) == 1)
	expect(ok(c.EndRolloutWithResponse(ctx, "app/", nil)).JSON200.Reached == 1)
	expect((*ok(c.ListEndedRolloutsWithResponse(ctx)).JSON200)[0].Outcome == "aborted")

	changes.Keys[0].Key = fmt.Sprintf(".ringkv/writers/mirrors/%.16x", sha256.Sum256([]byte("copy/")))
	changes.Keys[0].Value = new(`{"format":1,"folder":"copy/"}`)
	ok(c.StoreMirrorStepWithResponse(ctx, "copy/", nil, changes))
	expect(len(ok(c.ListMirrorsWithResponse(ctx)).JSON200.Mirrors) == 1)
	allKeys := &SumMirroredRangeParams{Range: new("."), ExpiresAfter: new(int64(0)), MaxBytes: new(int64(1 << 20))}
	expect(*ok(c.SumMirroredRangeWithResponse(ctx, "app/", allKeys)).JSON200.Bytes > 0)

	ok(c.GetFoldersWithResponse(ctx))
	ok(c.MoveFolderWithResponse(ctx, &MoveFolderParams{Folder: "old/", To: "ringkv", Plan: yes, Obstacles: yes}))
	ok(c.MoveFolderWithResponse(ctx, &MoveFolderParams{Folder: "old/done/", To: "ringkv"}))
	ok(c.FinishFolderWithResponse(ctx, &FinishFolderParams{Folder: "old/done/"}))
	ok(c.RestoreFoldersWithBodyWithResponse(ctx, "application/json", body(`{"format":1,"folders":{}}`)))
	ok(c.GetSeenSessionsWithResponse(ctx, nil))

	erased := ok(c.EraseWithResponse(ctx, "app/a", nil)).Body
	expect(bytes.Contains(erased, []byte(`"success":true`)), string(erased))

	ok(c.GetOverviewWithResponse(ctx))
	ok(c.GetPageFileWithResponse(ctx, "main.js"))
	ok(c.GetClusterWithResponse(ctx))
	ok(c.GetRingWithResponse(ctx))
	ok(c.GetReplicasWithResponse(ctx, &GetReplicasParams{Key: "app/a"}))
	ok(c.GetReadersWithResponse(ctx, &GetReadersParams{Key: "app/a"}))
	ok(c.GetTopWithResponse(ctx, nil))
	ok(c.GetTrafficWithResponse(ctx))
	ok(c.GetStatusWithResponse(ctx))
	ok(c.GetLivenessWithResponse(ctx))
	ok(c.GetReadinessWithResponse(ctx))
	ok(c.GetHealthWithResponse(ctx, nil))
	ok(c.GetMetricsWithResponse(ctx))
	ok(c.GetProfileWithResponse(ctx, "heap"))
	ok(c.GetOpenAPIWithResponse(ctx))

	for method := range reflect.TypeFor[ClientWithResponsesInterface]().Methods() {
		expect(succeeded[method.Type.Out(0)], "integration/clients/generated lacks a call of", method.Name)
	}
}

// succeeded has the response type of each operation that has returned 200.
var succeeded = map[reflect.Type]bool{}

// ok returns a response if it was parsed, and has the status 200.
func ok[R interface{ StatusCode() int }](response R, err error) R {
	if err != nil {
		log.Panicf("%T: %v", response, err)
	} else if response.StatusCode() != http.StatusOK {
		log.Panicf("%T: %s", response, reflect.ValueOf(response).Elem().FieldByName("Body"))
	}
	succeeded[reflect.TypeFor[R]()] = true
	return response
}

// lines decodes a body that must have n lines of JSON.
func lines[T any](body []byte, n int) (all []T) {
	for line := range bytes.Lines(body) {
		var decoded T
		expect(json.Unmarshal(line, &decoded) == nil, string(line))
		all = append(all, decoded)
	}
	expect(len(all) == n, string(body))
	return all
}

// expect panics, so that the stack trace names the line.
func expect(holds bool, details ...any) {
	if !holds {
		log.Panicln("an unexpected result", details)
	}
}
