package migrationcmd

import (
	"cmp"
	"context"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

// This file shows the progress of adopt, release, finish and folders, whose work a gateway does.

// A move reaches these phases only after the folder has switched to its new store.
const (
	phaseVerify  = "verify"
	phaseCleanup = "cleanup"
)

// folderPhases has the words for the gateway's phases.
var folderPhases = map[string]string{
	"list":       "listing the keys",
	"compare":    "comparing",
	"copy":       "copying",
	"catch-up":   "copying recent writes",
	"cutover":    "switching, while requests wait",
	phaseVerify:  "moved; looking for direct writes",
	phaseCleanup: "moved; deleting the old copies",
	"delete":     "deleting in Consul",
}

// fetchFolderJob is Client.FetchJob, and shows the progress. It also returns the last phase that the gateway has reported,
// if any.
func fetchFolderJob(ctx context.Context, c cli.Call, r client.Request, into any) (answer []byte, phase string, err error) {
	progress := output.Begin(ctx, output.Phase{Name: "waiting for the gateway"})
	answer, err = c.Gateway.FetchJob(ctx, r, into, func(now client.JobProgress) {
		if now.Phase != phase {
			progress.Finish()
			phase = now.Phase
			progress = output.Begin(ctx, output.Phase{Name: cmp.Or(folderPhases[phase], output.Printable(phase))})
		}
		progress.Set(now.Done, now.Total)
	})
	progress.Finish()
	return answer, phase, err
}
