package coordinator

import "context"

// This file marks the writes of a job that has an end: a restore, an adoption, an undo, or a mirror's first copy.
//
// Nodes don't count such writes as the growth of a folder, and coordinators refuse them only when all the room for keys
// is used. So a job has to check that it fits before it writes its first key.

type bulkKey struct{}

// WithBulk returns a context whose writes belong to a bulk job.
func WithBulk(ctx context.Context) context.Context { return context.WithValue(ctx, bulkKey{}, true) }

// IsBulk reports whether the writes of ctx belong to a bulk job.
func IsBulk(ctx context.Context) bool { return ctx.Value(bulkKey{}) != nil }
