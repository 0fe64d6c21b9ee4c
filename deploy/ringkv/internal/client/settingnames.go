package client

import (
	"strings"

	"github.com/hashicorp/consul/api"
)

const gatewayVariable = "RINGKV_GATEWAY"

// settingNames are the flag and the variables that configure a Client, which its errors name. The zero value has those
// of the command's own gateway.
type settingNames struct {
	addressFlag string // the flag that has given the address; empty if it has come from a variable
	isSource    bool   // the Client is that of a mirror's source
}

var sourceNames = settingNames{addressFlag: "-from", isSource: true}

// of returns the name under which the user sets a variable of the library.
func (n settingNames) of(variable string) string {
	switch {
	case variable == gatewayVariable && n.addressFlag != "":
		return n.addressFlag
	case n.isSource:
		return "RINGKV_FROM_" + strings.TrimPrefix(strings.TrimPrefix(variable, "CONSUL_"), "HTTP_")
	}
	return variable
}

// address returns the settings with which the user can choose another gateway.
func (n settingNames) address() string {
	if n.isSource {
		return n.addressFlag
	}
	return "-gateway or " + gatewayVariable
}

func (n settingNames) token() string { return n.of(api.HTTPTokenEnvName) }
