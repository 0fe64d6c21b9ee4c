// Package bulk marks the writes of a job that has an end: a restore, an adoption, an undo, or a mirror's first copy.
//
// Nodes don't count such writes as the growth of a folder, and coordinators refuse them only when all the room for keys
// is used. So a job has to check that it fits before it writes its first key.
package bulk

import "context"

type key struct{}

// With returns a context whose writes belong to a bulk job.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether the writes of ctx belong to a bulk job.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
