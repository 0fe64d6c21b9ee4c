package list

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/jsonfield"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A page ends with the name that takes it beyond one of these sizes.
const (
	maxBody = 2 << 20
	// maxRead bounds the values that are read without ?values, for the keys whose size no node has sent.
	maxRead = 32 << 20
)

// A page is the response to one request. It is buffered, so that an error at any point gets an error response.
type page struct {
	withValues bool
	mem        *limits.Account
	fetcher    authz.Fetcher

	keys, folders []byte // the elements of the two JSON arrays
	names         int    // number of keys and folders
	last          string // the last key or folder, in the order of their bytes
	read          int    // bytes of the keys' values
	more          bool   // the page has ended before the folder
}

func (p *page) size() int     { return len(p.keys) + len(p.folders) }
func (p *page) isLarge() bool { return p.size() >= maxBody || p.read >= maxRead }

// add adds keys and folders in the order of their names, until the page is large. Both lists are sorted.
func (p *page) add(ctx context.Context, keys authz.List, folders []string) error {
	names, records := keys.Size()
	held := p.mem.Cap(names + records)
	if err := p.mem.Wait(ctx, held); err != nil {
		return err
	}
	defer p.mem.Shrink(held)
	for batch, err := range p.fetcher.Batches(ctx, keys) {
		if err != nil {
			return err
		}
		for _, k := range batch {
			for ; len(folders) > 0 && folders[0] < k.Key; folders = folders[1:] {
				if ok, err := p.addName(folders[0], nil); !ok {
					return err
				}
			}
			if ok, err := p.addName(k.Key, k.Record); !ok {
				return err
			}
		}
	}
	for _, folder := range folders {
		if ok, err := p.addName(folder, nil); !ok {
			return err
		}
	}
	return nil
}

// addName adds a key, or a folder if rec is nil. It reports whether the page had room.
func (p *page) addName(name string, rec *record.Record) (ok bool, err error) {
	if p.isLarge() {
		p.more = true
		return false, nil
	}
	before := p.size()
	switch {
	case rec == nil:
		p.folders = httpapi.AppendString(appendComma(p.folders), name)
	case rec.Exists(): // a key that was deleted since the scan is left out
		p.keys = appendKey(appendComma(p.keys), name, rec, p.withValues)
		p.read += len(rec.Value)
	}
	p.names, p.last = p.names+1, name
	err = p.mem.Grow(p.mem.Cap(2 * (p.size() - before))) // body makes a copy
	return err == nil, err
}

func appendComma(elements []byte) []byte {
	if len(elements) == 0 {
		return elements
	}
	return append(elements, ',')
}

func appendKey(b []byte, key string, rec *record.Record, withValue bool) []byte {
	b = httpapi.AppendString(append(b, `{"key":`...), key)
	b = rec.Known().AppendText(append(b, `,"version":"`...))
	b = strconv.AppendInt(append(b, `","size":`...), int64(rec.Size()), 10)
	if mediaType := strings.TrimPrefix(rec.Type, wire.NoType); mediaType != "" {
		b = jsonfield.Append(append(b, ','), "type", []byte(mediaType))
	}
	if rec.Flags != 0 {
		b = strconv.AppendUint(append(b, `,"flags":`...), rec.Flags, 10)
	}
	if rec.Expires != 0 {
		b = strconv.AppendInt(append(b, `,"expires":`...), rec.Expires, 10)
	}
	if holder := rec.Holder(); holder != "" {
		b = httpapi.AppendString(append(b, `,"session":`...), holder)
	}
	if withValue {
		b = httpapi.AppendValue(b, rec.Value)
	}
	return append(b, '}')
}

// body returns the JSON of the page. filtered says that it lacks keys which the client may not read.
func (p *page) body(filtered bool) []byte {
	end := "]"
	if p.more {
		end += httpapi.JSONMember("next", p.last)
	}
	if filtered {
		end += httpapi.JSONMember("filtered", true)
	}
	return slices.Concat([]byte(`{"success":true,"keys":[`), p.keys, []byte(`],"folders":[`), p.folders, []byte(end+"}"))
}
