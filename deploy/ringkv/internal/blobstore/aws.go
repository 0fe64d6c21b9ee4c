package blobstore

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"unicode"

	"github.com/minio/minio-go/v7"

	"ringkv/deploy/ringkv/internal/input"
)

// styleVariable says whether requests name the bucket in the host or in the path. AWS has no variable for that,
// so it takes the values of addressing_style in AWS's configuration file.
const styleVariable = "RINGKV_S3_ADDRESSING_STYLE"

var addressingStyles = map[string]minio.BucketLookupType{
	"auto": minio.BucketLookupAuto, "virtual": minio.BucketLookupDNS, "path": minio.BucketLookupPath}

// awsSettings are the values of the environment variables for S3.
type awsSettings struct {
	endpoint          *url.URL
	endpointVariable  string // the one that has set endpoint, or would
	region            string // if empty, the client asks the service
	id, secret, token string
	caBundle          string // a file of certificates; empty for none
	dualStack         bool   // requests to Amazon go to its names that have IPv6 addresses, too
	addressing        minio.BucketLookupType
}

// A cleanEnv reads variables without what echo, editors and Docker's env files leave around a value: white space,
// a byte order mark, and quotes.
type cleanEnv struct {
	err error // about the first value that is unusable
}

func (e *cleanEnv) Getenv(name string) string {
	value := strings.TrimFunc(os.Getenv(name), func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' })
	if last := len(value) - 1; last > 0 && value[0] == value[last] && (value[0] == '"' || value[0] == '\'') {
		value = value[1:last]
	}
	if e.err == nil && strings.ContainsFunc(value, unicode.IsControl) {
		e.err = fmt.Errorf("%s has several lines, or a control character: set it to the value alone", name)
	}
	return value
}

// readAWS reads the variables for S3. Its errors name the variable, and never repeat a value.
func readAWS() (awsSettings, error) {
	var env cleanEnv
	s := awsSettings{id: env.Getenv("AWS_ACCESS_KEY_ID"), secret: env.Getenv("AWS_SECRET_ACCESS_KEY"),
		token: env.Getenv("AWS_SESSION_TOKEN"), region: env.Getenv("AWS_REGION"),
		caBundle: env.Getenv("AWS_CA_BUNDLE"), endpointVariable: "AWS_ENDPOINT_URL_S3"}
	address := env.Getenv("AWS_ENDPOINT_URL_S3")
	if address == "" {
		address, s.endpointVariable = env.Getenv("AWS_ENDPOINT_URL"), "AWS_ENDPOINT_URL"
	}
	if address != "" && s.region == "" { // Amazon tells the region of a bucket, which need not be the default
		s.region = env.Getenv("AWS_DEFAULT_REGION")
	}
	if address != "" && strings.EqualFold(env.Getenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"), "true") {
		return s, fmt.Errorf("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS contradicts %s: unset one", s.endpointVariable)
	} else if env.err != nil {
		return s, env.err
	}
	u, err := url.Parse(cmp.Or(address, "https://s3.amazonaws.com"))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || strings.Trim(u.Path, "/") != "" ||
		u.User != nil {
		return s, fmt.Errorf("%s: want https://HOST or http://HOST:PORT, without a path", s.endpointVariable)
	}
	s.endpoint = u
	s.dualStack = strings.EqualFold(env.Getenv("AWS_USE_DUALSTACK_ENDPOINT"), "true") ||
		strings.Contains(u.Host, "dualstack.")
	var known bool
	if s.addressing, known = addressingStyles[cmp.Or(env.Getenv(styleVariable), "auto")]; !known {
		return s, fmt.Errorf("%s: want virtual, path or auto", styleVariable)
	}
	return s, env.err
}

// trustBundle adds the certificates of a file to those that a client trusts.
func trustBundle(config *tls.Config, path string) error {
	certificates, err := input.ReadText(path)
	if err != nil {
		return err
	}
	if config.RootCAs == nil {
		if config.RootCAs, err = x509.SystemCertPool(); err != nil {
			config.RootCAs = x509.NewCertPool()
		}
	}
	if !config.RootCAs.AppendCertsFromPEM([]byte(certificates)) {
		return errors.New("its file has no certificate in PEM format")
	}
	return nil
}
