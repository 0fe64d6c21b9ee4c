package blobstore

import (
	"net/http"
	"regexp"
	"sync"

	"github.com/minio/minio-go/v7"
)

// A regionalClient is a client of S3 that moves to the region which the service names in a refusal. AWS_REGION is only
// the first guess, since EKS sets it to the region of the pod. It is safe for concurrent use.
type regionalClient struct {
	connect func(region string) (*minio.Client, error)

	mu     sync.Mutex // guards client and region
	client *minio.Client
	region string // empty if the client asks the service
}

func newRegionalClient(region string, connect func(region string) (*minio.Client, error)) (*regionalClient, error) {
	client, err := connect(region)
	return &regionalClient{connect: connect, client: client, region: region}, err
}

func (c *regionalClient) current() (client *minio.Client, region string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.client, c.region
}

// isRegion keeps other text of the service out of the signature's header.
var isRegion = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`).MatchString

// do calls request, and calls it once more if the service answers that the bucket is in another region.
func (c *regionalClient) do(request func(*minio.Client) error) error {
	client, region := c.current()
	err := request(client)
	refusal := minio.ToErrorResponse(err) // its Region comes from the body, or else from x-amz-bucket-region
	isMisdirected := refusal.StatusCode == http.StatusMovedPermanently ||
		refusal.StatusCode == http.StatusTemporaryRedirect || refusal.StatusCode == http.StatusBadRequest
	if !isMisdirected || refusal.Region == region || !isRegion(refusal.Region) {
		return err
	}
	if client, err = c.connect(refusal.Region); err != nil {
		return err
	}
	c.mu.Lock()
	c.client, c.region = client, refusal.Region
	c.mu.Unlock()
	return request(client)
}
