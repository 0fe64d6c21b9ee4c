package client

import (
	"net/http"
	"net/url"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

// inConsulHeader is httpapi.InConsulHeader, whose package would link the HTTP server.
const inConsulHeader = "Ringkv-In-Consul"

func (c *Client) noteLeftOut(resp *http.Response) {
	if list := resp.Header.Get(inConsulHeader); list != "" {
		c.leftOut.CompareAndSwap(nil, &list)
	}
}

// ForgetLeftOut makes LeftOut empty, for a command that starts over.
func (c *Client) ForgetLeftOut() { c.leftOut.Store(nil) }

// LeftOut names the folders that a response has left out because Consul has them, as printable text. It is empty if
// there are none.
func (c *Client) LeftOut() string {
	list := c.leftOut.Load()
	if list == nil {
		return ""
	}
	return NameFolders(splitLeftOut(*list))
}

func splitLeftOut(list string) []string {
	names := strings.Split(list, ",")
	for i, name := range names {
		if decoded, err := url.PathUnescape(name); err == nil {
			names[i] = decoded
		}
	}
	return names
}

// NameFolders returns the entries of such a list as printable text. It overwrites them.
func NameFolders(names []string) string {
	for i, name := range names {
		if names[i] = output.Printable(name); name == "*" {
			names[i] = "all folders that are not adopted"
		}
	}
	return strings.Join(names, ", ")
}
