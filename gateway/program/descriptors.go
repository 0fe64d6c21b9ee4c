package program

import "ringkv/hashring/base/limits"

// Each connection takes a file descriptor. These shares, in percent of the process's limit of open
// files, leave some free for the store, for Consul and for connections to nodes.
const (
	gatewayClientShare = 90
	nodeClientShare    = 25
	nodeGatewayShare   = 30 // counts twice: a gateway may open a second connection for large values
)

func fileShare(percent int64) int { return int(int64(limits.MaxFiles()) * percent / 100) }

// clientFiles returns how many file descriptors HTTP connections may take.
func (p *Program) clientFiles() int {
	if p.isNode {
		return fileShare(nodeClientShare)
	}
	return fileShare(gatewayClientShare)
}

// MaxGateways returns how many gateways a node has file descriptors for.
func (p *Program) MaxGateways() int { return fileShare(nodeGatewayShare) }
