// Package status gathers the status of the whole cluster from the nodes and from Consul, and serves it at /cluster, at /
// and in a gateway's metrics. Package diagnosis judges the facts that it gathers, and does no I/O.
//
// Start reading at overview.status. The other files each add one finding: endless and split locks, the last backup,
// expiring certificates, the progress of a rebalance, requests that fail before they reach a node, and what leaves a
// secured cluster open.
package status

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/mtls"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/gateway/monitor/exposure"
	"ringkv/gateway/program"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

const (
	resultTTL        = time.Second            // how long the nodes' answers are reused
	nodeQueryTimeout = 500 * time.Millisecond // timeout for querying all nodes
	// slowNodeTimeout is for a second query, before the status reports an outage. Busy nodes can miss nodeQueryTimeout,
	// and still serve all requests.
	slowNodeTimeout = 2 * time.Second
)

// Options are the gateway whose view of the cluster the status shows.
type Options struct {
	*program.Program
	ID          string
	Nodes       *nodeclient.Client
	Coordinator *coordinator.Coordinator
	Migration   *migration.Migration // nil without Consul
	Rebalance   *Rebalance
	Mirrors     prometheus.Collector // exports the times of the checkpoints

	// WhyNotServing says why the gateway is starting or stopping, and WhyNotReady why it fails /readyz. Both return "" if
	// it doesn't.
	WhyNotServing func() string
	WhyNotReady   func(context.Context) string
	// OwnFaults returns the nodes that run, and that the gateway can't use.
	OwnFaults func(context.Context, *placement.View) OwnFaults
	// DisagreeingGateways returns the other gateways whose -from-consul differs.
	DisagreeingGateways func(context.Context) []string
	// PeerCertificates returns the reports on the other gateways' certificates, by ID.
	PeerCertificates func(context.Context) map[string][]mtls.Expiry
}

// OwnFaults are the nodes that other gateways may be able to use, and this one isn't.
type OwnFaults struct {
	Full      []string          // the sorted ids of those that have no room for its connection
	Refusals  map[string]string // the words of each that refuses it for another cause
	Unlisted  []string          // those among Refusals whose cause is that Consul doesn't list the gateway
	Unreached map[string]string // the error of the connection to each of the others
	Outdated  bool              // keys fail, and the nodes have a later placement than the gateway
}

// Mount adds /cluster, /locks, /metrics, and the status as text at /.
func Mount(r *httpapi.Router, opt Options) (err error) {
	o := &overview{Options: opt, router: r, last: cached.New[*placement.View, findings](resultTTL),
		backup: newLastBackup(opt.Coordinator), peerCertificates: cached.New[struct{}, certificates](peerCertificatesTTL),
		accessInConsul: cached.New[struct{}, exposure.Facts](resultTTL),
		gateways:       cached.New[struct{}, *diagnosis.Gateways](gatewaysTTL)}
	o.metrics = newStatusMetrics(o.readSignals, o.statusForMetrics)
	if o.splitLocks, err = newSplitFinder(o); err != nil {
		return err
	}
	r.Open.Get("/metrics", httpapi.Metrics(o.scrapeRegistry()))
	r.Get("/cluster", o.showJSON)
	r.Get("/locks", o.showLocks)
	r.Rest("/", isRoot, o.showText)
	return nil
}
