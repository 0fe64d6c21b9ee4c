package client

import (
	"context"
	"net/url"
	"strings"
)

// maxReason keeps a reason within the limit on headers. It is more than gateways store, so that they mark the cut.
const maxReason = 600

type reasonKey struct{}

// WithReason returns a context whose writes have a reason, which ringkv log and the web page show beside their author.
// Its first 512 bytes are kept. Put no secrets into it.
func WithReason(ctx context.Context, reason string) context.Context {
	return context.WithValue(ctx, reasonKey{}, reason)
}

// reasonHeader returns the value of the header Ringkv-Reason, which is empty if ctx has no reason.
func reasonHeader(ctx context.Context) string {
	reason, _ := ctx.Value(reasonKey{}).(string)
	return url.PathEscape(strings.ToValidUTF8(reason[:min(len(reason), maxReason)], "\uFFFD"))
}
