package coordinator_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// An author remembers the versions under which its changes were sent.
type author struct {
	tag  uint64
	sent []record.Version
}

func (a *author) Tag() uint64             { return a.tag }
func (a *author) Writes(v record.Version) { a.sent = append(a.sent, v) }

func (a *author) context(t *testing.T) context.Context {
	return context.WithValue(t.Context(), record.AuthorKey{}, a)
}

func TestEachKindOfWriteHasItsAuthorsTag(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		own := mustPut(t, co, "k", "untagged").Writer
		a := &author{tag: 0xf0f0f0f0f0f0f0f0}
		ctx := a.context(t)
		check := func(v record.Version, err error) {
			t.Helper()
			if err != nil || v.Writer != own^a.tag || !slices.Equal(a.sent, []record.Version{v}) {
				t.Errorf("wrote %v, %v, and announced %v; want the Writer %x", v, err, a.sent, own^a.tag)
			}
			a.sent = nil
		}
		deleted := func(v record.Version, _ bool, err error) (record.Version, error) { return v, err }
		check(co.Put(ctx, valued("k", "put")))
		check(co.PutIf(ctx, valued("k", "changed"), present))
		check(deleted(co.Delete(ctx, "k")))
		check(co.Replace(ctx, valued("k", "replaced"), never))
		check(deleted(co.DeleteIf(ctx, "k", present)))
		if v, err := co.Put(record.WithoutAuthor(ctx), valued("k", "v")); err != nil || v.Writer != own {
			t.Errorf("without its author, Put = %v, %v", v, err)
		}
	})
}

// A ballot stores again what it has found. History names the writer of the version that clients know.
func TestAFailedConditionLeavesNoName(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		own := mustPut(t, co, "k", "v").Writer
		a := &author{tag: 0xf0f0}
		for _, key := range []string{"k", "never written"} {
			_, err := co.PutIf(a.context(t), valued(key, "refused"), never)
			wantError(t, err, coordinator.ErrPreconditionFailed, true)
			rec, err := co.Get(t.Context(), key, coordinator.ReadOptions{})
			if err != nil || rec.Known().Writer != own || len(a.sent) > 0 {
				t.Errorf("%s is known as %v, %v, and %v were announced", key, rec.Known(), err, a.sent)
			}
		}
	})
}

// Nodes that have restarted assume a ceiling that lies ahead. The lock is above it, and yet its client
// is answered only once that time has come.
func TestLocksAboveACeilingShareAWriter(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, a := c.coordinator(1, 0, coordinator.Options{}), &author{tag: 0xf0f0}
		for _, key := range []string{"k", "l"} {
			time.Sleep(time.Minute) // fake time
			for _, id := range c.ids {
				c.restart(id)
			}
			ceiling := record.At(time.Now().Add(record.MaxCeilingLead - 10*time.Millisecond))
			_, after, err := co.ChangeWithIntent(a.context(t), key, coordinator.Intent{Locking: true},
				func(record.Record) (*record.Record, error) {
					return &record.Record{Lock: &record.Lock{Session: "s", Index: 1}}, nil
				})
			if err != nil || !after.Version.After(ceiling) || time.Until(after.Version.Moment()) > 0 ||
				!slices.Contains(a.sent, after.Version) ||
				after.Version.Writer != a.sent[0].Writer {
				t.Errorf("%s was locked at %v, %v, and %v were announced", key, after.Version, err, a.sent)
			}
			wantHolder(t, co, key, "s")
		}
	})
}
