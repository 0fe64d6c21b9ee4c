package historyquery

import "context"

// A folder's history begins at its adoption from Consul, so a query that includes an earlier time fails with asof.TooOld. A
// backup would then lose the changes of all other folders. It asks for the adopted ones separately, by the ownership table.

type skipsAdoptedKey struct{}

// SkippingAdopted returns a context whose queries leave out the keys that were adopted after their From, and don't fail
// because of those.
func SkippingAdopted(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipsAdoptedKey{}, true)
}

// SkipsAdopted reports whether a context comes from SkippingAdopted.
func SkipsAdopted(ctx context.Context) bool { return ctx.Value(skipsAdoptedKey{}) != nil }
