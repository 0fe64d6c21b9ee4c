package main

import (
	"context"
	"errors"

	"ringkv/deploy/internal/client"
	"ringkv/hashring/capability"
)

// This file guards writes through an old gateway: one without capability.EnforcedOwners or capability.LockListing,
// which lacks the checks for old copies and for locks.

// A gatewayStatus is the part of a gateway's /status that the commands use.
type gatewayStatus struct {
	Version string
	Cluster string // the cluster's ID; empty from a gateway without capability.ClusterID
}

// statusOf returns the gateway's status, which is zero if the request fails.
func statusOf(ctx context.Context, gateway *client.Client) (status gatewayStatus) {
	_, _ = gateway.FetchJSON(ctx, client.Request{Path: "/status"}, &status)
	return status
}

// writeRisks says what harm a command's writes can do through an old gateway.
type writeRisks struct {
	// restoresOldCopies is set if the command replaces values by earlier ones, without -include-shadowed. An earlier
	// value may be an old copy: what ringkv had of a key while -consul-keys kept that key in Consul.
	restoresOldCopies bool
	// endsLocks is set if the command relies on the gateway to spare locked keys, or to mark them in an export.
	endsLocks bool
}

// checkOldGateway returns an error if the gateway is old and might replace values by old copies, and prints
// a warning if it might end locks. Every command that writes calls it before its first write, except put and rm KEY,
// which have neither risk: they store no earlier value, and treat locks alike through any gateway.
func checkOldGateway(ctx context.Context, gateway *client.Client, risks writeRisks) error {
	if risks == (writeRisks{}) {
		return nil
	}
	version := statusOf(ctx, gateway).Version
	if risks.restoresOldCopies && capability.Lacks(version, capability.EnforcedOwners) {
		table, _ := readOwnerTable(ctx, gateway) // a token that may not read the table goes without this check
		if len(table.PinsUntil) > 0 {
			return errors.New("keys have left -consul-keys, and this gateway is too old to tell their old copies from " +
				"their values: name a newer one with -gateway, or add -include-shadowed")
		}
	}
	if risks.endsLocks && capability.Lacks(version, capability.LockListing) {
		hint("the gateway is too old to tell which keys are locks, so this ends any lock whose key it changes: upgrade " +
			"the gateway, or stop the holders")
	}
	return nil
}
