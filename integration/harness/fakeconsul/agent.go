package fakeconsul

import (
	"encoding/json"
	"net/http"
)

// This file has what the agent says about itself, and about the ACLs that it lacks.

// self is the part of /v1/agent/self that ringkv reads.
const self = `{
	"Config": {
		"Datacenter": "` + datacenter + `", "PrimaryDatacenter": "` + datacenter + `",
		"NodeName": "` + nodeName + `", "NodeID": "` + nodeID + `", "Server": true, "Version": "1.22.3"
	},
	"DebugConfig": {
		"ACLEnableKeyListPolicy": false,
		"ACLResolverSettings": {
			"ACLsEnabled": false, "ACLDefaultPolicy": "allow", "ACLDownPolicy": "extend-cache",
			"ACLTokenTTL": "30s", "ACLPolicyTTL": "30s", "ACLRoleTTL": "0s"
		},
		"HTTPMaxConnsPerClient": 200
	},
	"Member": {"Name": "` + nodeName + `", "Addr": "` + nodeAddress + `"}
}`

func (*Consul) agentSelf(*request) response { return response{value: json.RawMessage(self)} }

func (*Consul) leader(*request) response { return response{value: nodeAddress + ":8300"} }

func (*Consul) noSuchPage(*request) response {
	return failure(http.StatusNotFound,
		"Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n")
}

func (*Consul) aclsDisabled(*request) response {
	return failure(http.StatusUnauthorized, "ACL support disabled")
}
