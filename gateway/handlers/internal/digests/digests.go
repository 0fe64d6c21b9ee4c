// Package digests computes the sums by which a mirror compares its copy with the source. The gateways of both clusters use
// it, and they may be of different releases, so the hash must never change.
package digests

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Folder selects the keys that are compared.
type Folder struct {
	Name         string
	Exclude      []string // see checkpoint.Checkpoint
	ExpiresAfter int64    // see checkpoint.Digest
}

// excluding returns the prefix of Exclude that a key has, with the folder's name before it.
func (f Folder) excluding(key string) (prefix string, isExcluded bool) {
	name := strings.TrimPrefix(key, f.Name)
	i := slices.IndexFunc(f.Exclude, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	if i < 0 {
		return "", false
	}
	return f.Name + f.Exclude[i], true
}

// SumOf returns the Sum of one record. That is zero if a copy doesn't have the key, or may have lost it to its TTL.
func (f Folder) SumOf(rec record.Record) checkpoint.Sum {
	_, isExcluded := f.excluding(rec.Key)
	if isExcluded || !rec.Exists() || rec.EndsWithSession() || (rec.Expires != 0 && rec.Expires <= f.ExpiresAfter) {
		return checkpoint.Sum{}
	}
	name, contentType := strings.TrimPrefix(rec.Key, f.Name), strings.TrimPrefix(rec.Type, wire.NoType)
	header := make([]byte, 0, 256)
	for _, number := range []uint64{uint64(len(name)), uint64(len(contentType)), rec.Flags, uint64(rec.Expires)} {
		header = binary.BigEndian.AppendUint64(header, number)
	}
	var hash xxhash.Digest
	hash.Reset()
	_, _ = hash.Write(append(append(header, name...), contentType...)) // never fails
	_, _ = hash.Write(rec.Value)
	return checkpoint.Sum{Hash: hash.Sum64(), Bytes: int64(len(name) + len(rec.Value))}
}

// A Reader reads folders for one client. The keys that this may not read leave no trace, since it could otherwise find their
// names by bisection of a range.
type Reader struct {
	Store  *authz.Reader
	Client authz.Client
	Memory *limits.Account // is charged with large values
}

// Each calls do with the keys of a range, in order, until that returns false.
func (r Reader) Each(ctx context.Context, f Folder, keys checkpoint.Range, do func(key string, sum checkpoint.Sum) bool) error {
	fetcher := r.Store.NewFetcher(r.Memory, authz.FetchOptions{})
	isLeftOut := func(key string) bool {
		_, isExcluded := f.excluding(key)
		return isExcluded || !keys.Has(key)
	}
	for after, isSkipping := string(keys.After), true; isSkipping; {
		isSkipping = false
		scanner := r.Store.Scan(r.Client, authz.Range{Prefix: f.Name, After: after})
		scanner.Values = true
		for page, err := range scanner.Pages(ctx) {
			if err != nil {
				return err
			}
			last := ""
			if page.Len() > 0 {
				last = page.Name(page.Len() - 1)
			}
			for batch, err := range fetcher.Batches(ctx, page.DeleteFunc(isLeftOut)) {
				if err != nil {
					return err
				}
				for _, k := range batch {
					rec := *k.Record
					rec.Key = k.Key
					if !do(k.Key, f.SumOf(rec)) {
						return nil
					}
				}
			}
			if len(keys.UpTo) > 0 && last >= string(keys.UpTo) {
				return nil
			}
			if prefix, isExcluded := f.excluding(last); isExcluded && page.More && last != "" && wire.Behind(prefix) > last {
				// An excluded subfolder may have any size, so a new scan begins behind it.
				after, isSkipping = wire.Behind(prefix), true
				break
			}
		}
	}
	return nil
}
