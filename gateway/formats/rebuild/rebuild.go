// Package rebuild has what gateways, nodes and the ringkv command exchange about a rebuilt cluster, which is closed to
// clients until its keys are restored: see placement.Document.Closed.
package rebuild

const (
	// RestoreHeader marks a request as part of a restore, so that a closed cluster serves it. It grants no permission.
	RestoreHeader = "Ringkv-Restore"
	// ClosedHeader is in each response to such a request while the cluster is closed.
	ClosedHeader = "Ringkv-Closed"
	// WaitsHeader marks an error that lasts until an operator has restored the keys.
	WaitsHeader = "Ringkv-Waits-For-Restore"

	// OpenPath is the route whose POST opens the cluster.
	OpenPath = "/open"
)

// Advice is the next step in a closed cluster.
const Advice = "run `ringkv restore PLACE`. To do without a backup, run `ringkv restore -open`"
