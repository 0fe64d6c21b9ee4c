// Package blobstore stores files in a local folder or in an S3 bucket. It knows nothing about their content,
// and is the only package that sees the S3 client. Start reading at Open.
package blobstore

import (
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"time"
)

// A Place holds files, by names without a slash.
type Place interface {
	// Put stores a new file, durably. The name never shows a part of it. If the name is taken, the
	// error is fs.ErrExist.
	Put(ctx context.Context, name string, content *io.SectionReader) error
	// Get opens a file, which the caller closes. If there is none, the error is fs.ErrNotExist.
	Get(ctx context.Context, name string) (content io.ReadCloser, size int64, err error)
	// List calls found with the files in a range, in the order of their names, until it returns false. It leaves out
	// subfolders.
	List(ctx context.Context, names Range, found func(File) bool) error
	// Remove deletes a file. It is no error if there is none.
	Remove(ctx context.Context, name string) error
	// String returns the place as users write it.
	String() string
}

// A Range selects the names that begin with Prefix, and sort behind After. The zero Range selects all.
type Range struct{ Prefix, After string }

// Has reports whether a name is in the range.
func (r Range) Has(name string) bool { return strings.HasPrefix(name, r.Prefix) && name > r.After }

// A File is an entry of a Place's list.
type File struct {
	Name     string
	Size     int64
	Modified time.Time // when the file was stored, by the clock of the place
}

// errBucketFull says that a bucket has reached its quota, or that the service's disks are full.
var errBucketFull = errors.New("delete files, or raise the quota")

// IsFull reports whether an error is for lack of space or quota.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, errBucketFull)
}
