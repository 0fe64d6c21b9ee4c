package place

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// idleTimeout limits the time in which a connection to S3 neither sends nor receives.
const idleTimeout = 2 * time.Minute

// A bucket is a folder in an S3 bucket.
type bucket struct {
	client *minio.Client
	name   string
	prefix string // empty, or ending in a slash
}

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// openBucket opens BUCKET/FOLDER. All connections come from dial, including those for the role.
func openBucket(path string, useRole bool, dial dialFunc) (Place, error) {
	name, prefix, _ := strings.Cut(strings.TrimRight(path, "/")+"/", "/")
	if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, fmt.Errorf("want s3://BUCKET/FOLDER: %w", err)
	}
	endpoint, err := url.Parse(cmp.Or(os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.Host == "" ||
		strings.Trim(endpoint.Path, "/") != "" || endpoint.User != nil {
		return nil, errors.New("AWS_ENDPOINT_URL: want https://HOST or http://HOST:PORT, without a path")
	}
	secure := endpoint.Scheme == "https"
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return idleTimeoutConn{conn}, nil
	}
	keys, err := s3Credentials(useRole, transport)
	if err != nil {
		return nil, err
	}
	client, err := minio.New(endpoint.Host, &minio.Options{Creds: keys, Secure: secure,
		Region: os.Getenv("AWS_REGION"), Transport: transport})
	if err != nil {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL: %w", err)
	}
	return bucket{client, name, prefix}, nil
}

// s3Credentials has no chain of fallbacks, so that a missing variable never selects another identity.
func s3Credentials(useRole bool, transport http.RoundTripper) (*credentials.Credentials, error) {
	if useRole {
		client := &http.Client{Transport: transport, Timeout: 10 * time.Second}
		return credentials.New(&credentials.IAM{Client: client}), nil
	}
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if id == "" || secret == "" {
		return nil, errors.New("S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
			"or add -s3-role to use this machine's role")
	}
	return credentials.NewStaticV4(id, secret, os.Getenv("AWS_SESSION_TOKEN")), nil
}

func (b bucket) String() string { return "s3://" + strings.TrimSuffix(b.name+"/"+b.prefix, "/") }

func (b bucket) Put(ctx context.Context, name string, content *io.SectionReader) error {
	// Some services ignore If-None-Match. Other errors show again below.
	if _, err := b.client.StatObject(ctx, b.name, b.prefix+name, minio.StatObjectOptions{}); err == nil {
		return fs.ErrExist
	}
	put := func(conditional bool) error {
		// MD5 is the checksum that all services take. Streaming signatures break some of them.
		options := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true}
		if conditional {
			options.SetMatchETagExcept("*")
		}
		_, err := b.client.PutObject(ctx, b.name, b.prefix+name,
			io.NewSectionReader(content, 0, content.Size()), content.Size(), options)
		return err
	}
	err := put(true)
	if minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented {
		err = put(false)
	}
	return b.explain(err)
}

func (b bucket) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	content, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+name,
		minio.GetObjectOptions{})
	return content, info.Size, b.explain(err)
}

func (b bucket) List(ctx context.Context, found func(string, int64)) error {
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if object.Err != nil {
			return b.explain(object.Err)
		}
		name, ok := strings.CutPrefix(object.Key, b.prefix)
		if ok && name != "" && !strings.Contains(name, "/") {
			found(name, object.Size)
		}
	}
	return ctx.Err() // the iterator may end early without an error
}

func (b bucket) Remove(ctx context.Context, name string) error {
	err := b.explain(b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// explain translates an error response of S3. It quotes the service's text, which may be anything.
func (b bucket) explain(err error) error {
	response, advice := minio.ToErrorResponse(err), ""
	switch {
	case response.StatusCode == 0:
		return err
	case response.Code == minio.NoSuchKey:
		return fs.ErrNotExist
	case response.Code == minio.PreconditionFailed || response.Code == "ConditionalRequestConflict":
		return fs.ErrExist
	case response.Code == minio.NoSuchBucket:
		advice = ". Create the bucket, or check its name and AWS_ENDPOINT_URL"
	case response.StatusCode == http.StatusForbidden:
		advice = ". Check the credentials, their permissions on the bucket, and AWS_REGION"
	}
	return fmt.Errorf("%s answers %d, %.300q%s", b.client.EndpointURL().Host, response.StatusCode,
		response.Code+": "+response.Message, advice)
}

// An idleTimeoutConn fails once it has been idle for idleTimeout. A write extends the time of a waiting
// read, since an upload gets no response before it ends.
type idleTimeoutConn struct{ net.Conn }

func (c idleTimeoutConn) Read(b []byte) (int, error) {
	c.Conn.SetDeadline(time.Now().Add(idleTimeout))
	return c.Conn.Read(b)
}

func (c idleTimeoutConn) Write(b []byte) (int, error) {
	c.Conn.SetDeadline(time.Now().Add(idleTimeout))
	return c.Conn.Write(b)
}
