package blobstore

import (
	"context"
	"fmt"
	"io"

	"github.com/minio/minio-go/v7"
)

// maxResumes is how often in a row a download is resumed without getting a byte further. The client retries
// each of these requests, with pauses.
const maxResumes = 3

// A download reads an object, and resumes where the connection has broken.
type download struct {
	io.ReadCloser // the body of the last response
	ctx           context.Context
	from          bucket
	object        minio.ObjectInfo
	name          string
	offset        int64
}

func (d *download) Read(p []byte) (int, error) {
	for resumes := 0; ; resumes++ {
		n, err := d.ReadCloser.Read(p)
		switch d.offset += int64(n); {
		case err == nil || err == io.EOF:
			return n, err
		case n > 0: // the next read fails again
			return n, nil
		case d.offset == d.object.Size:
			return 0, io.EOF
		case resumes == maxResumes || d.ctx.Err() != nil:
			return 0, fmt.Errorf("the download keeps breaking off after %d bytes: %w", d.offset, err)
		}
		if err := d.resume(); err != nil {
			return 0, fmt.Errorf("resume the download after %d bytes: %w", d.offset, err)
		}
	}
}

func (d *download) resume() error {
	var options minio.GetObjectOptions
	options.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	client, _ := d.from.client.current()
	body, object, header, err := minio.Core{Client: client}.GetObject(d.ctx, d.from.name,
		d.from.prefix+d.name, options)
	if err != nil {
		return d.from.explain(err, mayGet)
	}
	_ = d.Close() // it is broken
	if d.ReadCloser = body; object.ETag != d.object.ETag {
		return fmt.Errorf("%s was replaced meanwhile: try again", d.name)
	} else if header.Get("Content-Range") == "" { // the service has ignored the range
		_, err = io.CopyN(io.Discard, body, d.offset)
	}
	return err
}
