package clustercmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/mirror"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
)

// This file has what ringkv status says about mirrors.

// A MirrorLag describes a mirror that isn't promoted. It is an element of "mirrors" in the output of -json.
type MirrorLag struct {
	Folder  string `json:"folder"`
	Cluster string `json:"source_cluster"`
	From    string `json:"source_folder"`
	// Time and Lag are null during the first copy.
	Time    *time.Time `json:"time"`
	Lag     *float64   `json:"lag_seconds"`
	Partial bool       `json:"partial"`
	Keys    int        `json:"keys"`
	// Equal is when a comparison has last found the copy equal to the source. It is null if none has.
	Equal    *time.Time `json:"equal"`
	Repaired int        `json:"repaired_keys"`

	checkpoint checkpoint.Checkpoint
}

// readLags returns nil if the gateway doesn't tell. The status needs no token.
func readLags(ctx context.Context, c cli.Call) []MirrorLag {
	ctx, cancel := context.WithTimeout(ctx, detailTimeout)
	defer cancel()
	list, err := mirror.List(ctx, c.Gateway)
	if client.FailureOf(err).Transient || errors.Is(err, context.DeadlineExceeded) {
		c.Hint("any mirrors are left out, since their checkpoints can't be read: %v", err)
	}
	if err != nil || list.Mirrors == nil {
		return nil
	}
	if list.Filtered {
		c.Hint("some mirrors are left out, and may be behind: set CONSUL_HTTP_TOKEN to a token that may read their folders")
	}
	lags := []MirrorLag{}
	for _, m := range list.Mirrors {
		if m.Promoted {
			continue
		}
		lag := MirrorLag{Folder: m.Folder, Cluster: m.Cluster, From: m.From, Partial: m.Partial || m.Chain.Partial,
			Keys: m.Keys, Repaired: m.Repaired, checkpoint: m}
		if !m.Time.IsZero() {
			lag.Time, lag.Lag = &m.Time, new(max(time.Since(m.Time), 0).Round(time.Millisecond).Seconds())
		}
		if !m.Equal.IsZero() {
			lag.Equal = &m.Equal
		}
		lags = append(lags, lag)
	}
	return lags
}

func printLags(c cli.Call, lags []MirrorLag) error {
	for _, m := range lags {
		state := "the first copy has " + output.Count(m.Keys, "key") + " so far"
		if m.Time != nil {
			state = fmt.Sprintf("complete as of %v ago", mirror.AgeOf(*m.Time))
		}
		if m.Time != nil && m.Partial {
			state += ", and in the middle of a large change"
		}
		if IsBehind(m.checkpoint) {
			state += ". It is behind"
		}
		if m.From != m.Folder {
			state += ". Its keys come from " + mirror.Name(m.From)
		}
		if m.Equal != nil {
			state += fmt.Sprintf(". It was last found equal %v ago", mirror.AgeOf(*m.Equal))
		} else if m.Time != nil {
			state += ". No comparison has found it equal yet"
		}
		if m.Repaired > 0 {
			state += ". Comparisons have repaired " + output.Count(m.Repaired, "key")
		}
		if _, err := fmt.Fprintf(c.Out, "%s mirrors %s: %s.\n", mirror.Name(m.Folder), output.Printable(m.Cluster), state); err != nil {
			return err
		}
	}
	return nil
}

// withMirrors adds "mirrors" to the JSON object of a status. It leaves the other members as the gateway has sent them.
func withMirrors(status []byte, lags []MirrorLag) []byte {
	end := bytes.LastIndexByte(status, '}')
	list, err := json.Marshal(lags)
	hasMembers := bytes.ContainsRune(status, ':')
	if lags == nil || err != nil || end < 0 || !hasMembers {
		return status
	}
	return slices.Concat(status[:end], []byte(`,"mirrors":`), list, status[end:])
}
