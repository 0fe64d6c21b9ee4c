// Package membership does service discovery and failure detection: it watches Consul, by blocking
// queries, for the registered nodes, their health, and the placement.
//
//	Consul: registrations ──► Nodes ──────┐
//	        /health-check of nodes ──┘    ├──► Source ──► placement.View, for each request
//	Consul: a key ──► Documents ──────────┘
//
// Consul says who should be asked. Only the connection says who can be. So a node that fails a
// check in Consul stays known: it is asked last, and not never. Consul's word may be old, or about
// something else:
//
//   - An agent that was restarted calls all its nodes critical.
//   - Another team's check may say "disk 80 % full".
//   - An agent whose token is gone calls a dead node passing for ever.
//
// If Consul is silent, what is known stays, and a node learns the rest from the other nodes: see roster.go. A node
// that runs twice serves once: see double.go. An ID stays with the disk that has it: see namesake.go.
//
// The price: if too few nodes of a key pass, its requests try nodes that may be dead.
//
// Start reading at Source, then Nodes.
package membership
