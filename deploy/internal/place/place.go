// Package place stores files in a local folder or in an S3 bucket. It knows nothing about their content,
// and is the only package that sees the S3 client.
package place

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// A Place holds files, by names without a slash.
type Place interface {
	// Put stores a new file, durably. The name never shows a part of it. If the name is taken, the
	// error is fs.ErrExist.
	Put(ctx context.Context, name string, content *io.SectionReader) error
	// Get opens a file, which the caller closes. If there is none, the error is fs.ErrNotExist.
	Get(ctx context.Context, name string) (content io.ReadCloser, size int64, err error)
	// List calls found with the name and size of each file, in any order. It leaves out subfolders.
	List(ctx context.Context, found func(name string, size int64)) error
	// Remove deletes a file. It is no error if there is none.
	Remove(ctx context.Context, name string) error
	// String returns the place as users write it.
	String() string
}

// Open returns the place at a folder's path or at s3://BUCKET/FOLDER, without accessing it. S3's
// credentials come from the environment, or from the machine's role if useRole is set.
func Open(location string, useRole bool) (Place, error) {
	if path, ok := strings.CutPrefix(location, "s3://"); ok {
		return openBucket(path, useRole, (&net.Dialer{Timeout: 30 * time.Second}).DialContext)
	}
	switch {
	case location == "":
		return nil, errors.New("PLACE is empty: is a variable of the shell not set?")
	case strings.Contains(location, "://") || strings.HasPrefix(location, "s3:"):
		return nil, fmt.Errorf("%q is neither a folder nor s3://BUCKET/FOLDER. Name the address of an "+
			"S3 service in AWS_ENDPOINT_URL", location)
	case useRole:
		return nil, fmt.Errorf("-s3-role is for s3://BUCKET/FOLDER, and %q is a folder", location)
	}
	return folder(location), nil
}
