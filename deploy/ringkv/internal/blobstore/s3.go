package blobstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"ringkv/deploy/ringkv/internal/output"
)

// idleTimeout limits the time in which a connection to S3 neither sends nor receives.
const idleTimeout = 2 * time.Minute

// A bucket is a folder in an S3 bucket.
type bucket struct {
	client *regionalClient
	name   string
	prefix string // empty, or ending in a slash

	endpointVariable string // name of the variable that sets the endpoint, which errors mention
}

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// openBucket opens BUCKET/FOLDER. All connections come from dial, including those for the role.
func openBucket(console *output.Console, location string, useRole bool, dial dialFunc) (Place, error) {
	name, prefix, err := splitBucket(location)
	if err != nil {
		return nil, err
	} else if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, fmt.Errorf("want s3://BUCKET/FOLDER: %w", err)
	}
	aws, err := readAWS()
	if err != nil {
		return nil, err
	}
	secure := aws.endpoint.Scheme == "https"
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	if secure && aws.caBundle != "" {
		if err := trustBundle(transport.TLSClientConfig, aws.caBundle); err != nil {
			console.Hint("ignoring AWS_CA_BUNDLE: %.200q", err) // the system's certificates may do
		}
	}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return idleTimeoutConn{conn}, nil
	}
	keys, err := s3Credentials(aws, useRole, transport)
	if err != nil {
		return nil, err
	}
	client, err := newRegionalClient(aws.region, func(region string) (*minio.Client, error) {
		client, err := minio.New(aws.endpoint.Host, &minio.Options{Creds: keys, Secure: secure, Region: region,
			BucketLookup: aws.addressing, Transport: conditionalCompletion{transport}})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", aws.endpointVariable, err)
		}
		client.SetS3EnableDualstack(aws.dualStack) // it is on by default, even if the endpoint names another host
		return client, nil
	})
	if err != nil {
		return nil, err
	}
	return bucket{client, name, prefix, aws.endpointVariable}, nil
}

// s3Credentials has no chain of fallbacks, so that a missing variable never selects another identity.
func s3Credentials(aws awsSettings, useRole bool, transport http.RoundTripper) (*credentials.Credentials, error) {
	if useRole {
		client := &http.Client{Transport: transport, Timeout: 10 * time.Second}
		return credentials.New(&credentials.IAM{Client: client}), nil
	}
	if aws.id == "" || aws.secret == "" {
		return nil, errors.New("S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
			"or add -s3-role to use this machine's role. AWS's profiles and files aren't read")
	}
	return credentials.NewStaticV4(aws.id, aws.secret, aws.token), nil
}

func (b bucket) String() string { return "s3://" + strings.TrimSuffix(b.name+"/"+b.prefix, "/") }

func (b bucket) Put(ctx context.Context, name string, content *io.SectionReader) error {
	// Some services ignore If-None-Match. Other errors show again below.
	if b.exists(ctx, name) {
		return fs.ErrExist
	}
	put := func(conditional bool) error {
		// MD5 is the checksum that all services take. Streaming signatures break some of them.
		options := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true}
		if conditional {
			options.SetMatchETagExcept("*")
		}
		return b.client.do(func(client *minio.Client) error {
			_, err := client.PutObject(context.WithValue(ctx, isConditional{}, conditional), b.name, b.prefix+name,
				io.NewSectionReader(content, 0, content.Size()), content.Size(), options)
			return err
		})
	}
	err := put(true)
	if r := minio.ToErrorResponse(err); r.StatusCode == http.StatusNotImplemented || r.Code == "NotImplemented" {
		err = put(false)
	}
	return b.explain(err, mayPut)
}

// exists reports whether the service confirms that it has an object.
func (b bucket) exists(ctx context.Context, name string) bool {
	err := b.client.do(func(client *minio.Client) error {
		_, err := client.StatObject(ctx, b.name, b.prefix+name, minio.StatObjectOptions{})
		return err
	})
	return err == nil
}

// isConditional is the key of a context's value, which is true for an upload that must not replace an object.
type isConditional struct{}

// A conditionalCompletion adds If-None-Match to the request that completes a multipart upload. S3 evaluates the
// condition there, and minio-go sends it only with the first request. It need not be signed.
type conditionalCompletion struct{ http.RoundTripper }

func (t conditionalCompletion) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Context().Value(isConditional{}) == true && r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
		r = r.Clone(r.Context())
		r.Header.Set("If-None-Match", "*")
	}
	return t.RoundTripper.RoundTrip(r)
}

func (b bucket) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	var body io.ReadCloser
	var object minio.ObjectInfo
	err := b.client.do(func(client *minio.Client) (err error) {
		body, object, _, err = minio.Core{Client: client}.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
		return err
	})
	if err != nil {
		return nil, 0, b.explain(err, mayGet)
	}
	return &download{ReadCloser: body, ctx: ctx, from: b, object: object, name: name}, object.Size, nil
}

// InS3 reports whether a place is in a bucket.
func InS3(p Place) bool {
	_, is := p.(bucket)
	return is
}

// AsObject returns the folder and the name of the S3 object that has the path of a place, if there is one.
// Unlike a local path, one in S3 doesn't tell without a request whether it is a file.
func AsObject(ctx context.Context, p Place) (in Place, name string, ok bool) {
	b, ok := p.(bucket)
	if !ok || b.prefix == "" {
		return nil, "", false
	}
	b.prefix, name = path.Split(strings.TrimSuffix(b.prefix, "/"))
	return b, name, b.exists(ctx, name)
}

// List resumes behind the last name if a response breaks off. The client retries all other failures.
func (b bucket) List(ctx context.Context, names Range, found func(File) bool) (err error) {
	options := minio.ListObjectsOptions{Prefix: b.prefix + names.Prefix}
	if names.After != "" {
		options.StartAfter = b.prefix + names.After
	}
	listRest := func(client *minio.Client) error {
		for object := range client.ListObjectsIter(ctx, b.name, options) {
			if object.Err != nil {
				return object.Err
			}
			name, ok := strings.CutPrefix(object.Key, b.prefix)
			if ok && names.Has(name) && !strings.Contains(name, "/") {
				options.StartAfter = object.Key
				if !found(File{name, object.Size, object.LastModified}) {
					break
				}
			}
		}
		return nil
	}
	for range 1 + maxResumes {
		err = b.client.do(listRest)
		if !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, syscall.ECONNRESET) {
			break
		}
	}
	return cmp.Or(b.explain(err, mayList), ctx.Err()) // the iterator may end early without an error
}

func (b bucket) Remove(ctx context.Context, name string) error {
	err := b.client.do(func(client *minio.Client) error {
		return client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
	})
	err = b.explain(err, mayRemove)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// What each kind of request needs.
const (
	mayPut    = "s3:PutObject, and no policy that demands x-amz-server-side-encryption"
	mayGet    = "s3:GetObject"
	mayList   = "s3:ListBucket, which a restore of PLACE/NAME doesn't"
	mayRemove = "s3:DeleteObject"
)

// A forbiddenError is a response of 403.
type forbiddenError struct{ error }

func (forbiddenError) Is(target error) bool { return target == fs.ErrPermission }

// explain translates an error response of S3. It quotes the service's text, which may be anything.
func (b bucket) explain(err error, needs string) error {
	response := minio.ToErrorResponse(err)
	client, _ := b.client.current()
	with := func(advice string) error {
		return fmt.Errorf("%s responds with %d, %.300q%s", client.EndpointURL().Host, response.StatusCode,
			response.Code+": "+response.Message, advice)
	}
	switch _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); {
	case untrusted:
		return fmt.Errorf("%w. Check %s, and name the certificate of a private CA in AWS_CA_BUNDLE", err,
			b.endpointVariable)
	case response.StatusCode == 0:
		return err
	case response.Code == minio.NoSuchKey:
		return fs.ErrNotExist
	case response.Code == minio.PreconditionFailed || response.Code == "ConditionalRequestConflict":
		return fs.ErrExist
	case response.StatusCode == http.StatusInsufficientStorage || strings.HasSuffix(response.Code, "QuotaExceeded"):
		return fmt.Errorf("%w: %w", with(""), errBucketFull)
	case response.Code == minio.NoSuchBucket:
		return with(". Create the bucket, or check its name and " + b.endpointVariable)
	case response.Code == "AuthorizationHeaderMalformed" || response.StatusCode == http.StatusMovedPermanently:
		return with(". Set AWS_REGION to the region of the bucket")
	case response.Code == "PathStyleDomainForbidden": // Tencent COS
		return with(". This service wants the bucket in the host name: set " + styleVariable + "=virtual")
	case response.StatusCode == http.StatusForbidden:
		return forbiddenError{with(". Check the credentials, AWS_REGION and " + b.endpointVariable +
			". The request needs " + needs)}
	}
	return with("")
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
