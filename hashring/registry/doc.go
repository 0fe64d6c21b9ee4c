// Package registry does service registration: it keeps a node or a gateway registered in Consul,
// with its health checks. It doesn't discover other programs: see membership.
//
// An agent can accept a registration and forget it later: it is restarted, or somebody deregisters
// the service. So Registrar.Run compares all the time, and registers again if something differs.
// It registers only then, because each registration starts the health check from the beginning.
//
// There are two checks:
//   - Consul's agent asks /health-check?node=ID. Another program at the same address has another
//     ID, and fails.
//   - The program sends a heartbeat. With it, Fail takes the program out within milliseconds.
//
// IDs are the same after a restart. What an earlier run left at this address is removed. What
// others attach to the service stays, above all an operator's maintenance.
//
// Start reading at Registrar.
package registry
