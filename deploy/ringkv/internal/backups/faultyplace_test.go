package backups

import (
	"context"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// A faultyPlace is a place that may be slow or full, and whose files may be archived.
type faultyPlace struct {
	*memory
	latency   time.Duration
	requests  atomic.Int64
	archived  map[string]bool        // these files are listed, but can't be read
	lacksRoom func(name string) bool // may be nil
	afterList func(blobstore.Range)  // may be nil
}

func (p *faultyPlace) request() {
	p.requests.Add(1)
	time.Sleep(p.latency)
}

func (p *faultyPlace) Put(ctx context.Context, name string, content *io.SectionReader) error {
	p.request()
	if p.lacksRoom != nil && p.lacksRoom(name) {
		return syscall.ENOSPC
	}
	return p.memory.Put(ctx, name, content)
}

func (p *faultyPlace) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	p.request()
	if p.archived[name] {
		return nil, 0, fs.ErrPermission
	}
	return p.memory.Get(ctx, name)
}

// List takes a request for each 1,000 names, as in S3.
func (p *faultyPlace) List(ctx context.Context, names blobstore.Range, found func(blobstore.File) bool) error {
	p.request()
	if p.afterList != nil {
		defer p.afterList(names)
	}
	listed := 0
	return p.memory.List(ctx, names, func(f blobstore.File) bool {
		listed++
		if listed%1000 == 0 {
			p.request()
		}
		return found(f)
	})
}

// archiveAll archives the files that are there.
func (p *faultyPlace) archiveAll() {
	p.archived = map[string]bool{}
	for name := range p.files {
		p.archived[name] = true
	}
}

// names returns the names that contain some text, sorted.
func (p *faultyPlace) names(text string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.files)), func(name string) bool { return !strings.Contains(name, text) })
}
