// Package diagnose stands in for Vault's package of that name, which would add most of Vault to the
// build. The storage backend calls it only for `vault operator diagnose`.
package diagnose

import (
	"context"
	"errors"
)

// TLSFileChecks always fails.
func TLSFileChecks(_, _ string) ([]string, error) { return nil, errors.ErrUnsupported }

// Warn does nothing.
func Warn(context.Context, string) {}

// Skipped does nothing.
func Skipped(context.Context, string) {}
