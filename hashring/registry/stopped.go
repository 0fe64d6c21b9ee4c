package registry

import (
	"slices"

	"github.com/hashicorp/consul/api"
)

// WasStopped reports whether the program of a registration has said that it ends. Unlike HasEnded, it is false after a
// crash.
func WasStopped(e *api.ServiceEntry) bool {
	return slices.ContainsFunc(e.Checks, func(check *api.HealthCheck) bool {
		return isOwnCheck(e.Service.ID, check.CheckID) && check.Status == api.HealthCritical && check.Output == endedText
	})
}
