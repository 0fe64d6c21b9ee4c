package main

import (
	"context"
	"errors"
	"strings"

	"ringkv/deploy/internal/client"
)

// This file guards writes through a gateway of release 0.4, which lacks two checks that later gateways make.

// A gatewayStatus is the part of a gateway's /status that the commands use.
type gatewayStatus struct {
	Version string
	Cluster string // the cluster's ID; empty from release 0.4
}

// statusOf returns the gateway's status, which is zero if the request fails.
func statusOf(ctx context.Context, gateway *client.Client) (status gatewayStatus) {
	_, _ = gateway.FetchJSON(ctx, client.Request{Path: "/status"}, &status)
	return status
}

// writeRisks says what harm a command's writes can do through a gateway of release 0.4.
type writeRisks struct {
	// restoresOldCopies is set if the command replaces values by earlier ones, without -include-shadowed. An earlier
	// value may be an old copy: what ringkv had of a key while -consul-keys kept that key in Consul.
	restoresOldCopies bool
	// endsLocks is set if the command relies on the gateway to spare locked keys, or to mark them in an export.
	endsLocks bool
}

// checkOldGateway returns an error if the gateway is of release 0.4 and might replace values by old copies, and prints
// a warning if it might end locks. Every command that writes calls it before its first write, except put and rm KEY,
// which have neither risk: they store no earlier value, and treat locks alike through any gateway.
func checkOldGateway(ctx context.Context, gateway *client.Client, risks writeRisks) error {
	if risks == (writeRisks{}) || !strings.HasPrefix(statusOf(ctx, gateway).Version, "0.4.") {
		return nil
	}
	if risks.restoresOldCopies {
		table, _ := readOwnerTable(ctx, gateway) // a token that may not read the table goes without this check
		if len(table.PinsUntil) > 0 {
			return errors.New("keys have left -consul-keys, and this gateway is too old to tell their old copies from " +
				"their values: name a newer one with -gateway, or add -include-shadowed")
		}
	}
	if risks.endsLocks {
		hint("the gateway is too old to tell which keys are locks, so this ends any lock whose key it changes: upgrade " +
			"the gateway, or stop the holders")
	}
	return nil
}
