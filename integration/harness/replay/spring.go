// Package replay sends what other people's clients of Consul's KV send, for tests that can't run those clients. It has
// the replays that tests of several folders need. The others are in integration/processes/replays_test.go, which also
// runs each replay against Consul.
package replay

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/poll"
)

// SpringFolders are the folders of the application "shop" with the profile "prod", in the order of Spring's watch.
var SpringFolders = []string{"config/shop,prod/", "config/shop/", "config/application,prod/", "config/application/"}

// The defaults of spring.cloud.consul.config.watch.
const (
	springWait  = "55s"
	springDelay = time.Second
)

// Spring is an application with Spring Cloud Consul Config. It waits for one folder after another, pauses for a second,
// and begins again. It takes a new index only from a response that has keys.
type Spring struct {
	Client *http.Client
	URL    string // of the agent or gateway, such as http://localhost:8500

	Requests atomic.Int64 // how many blocking queries have been sent

	indexes map[string]string // by folder
}

// Load reads all folders, as the application does at its start. It keeps the index of a 404, too.
func (s *Spring) Load(ctx context.Context) error {
	s.indexes = map[string]string{}
	for _, folder := range SpringFolders {
		_, index, err := s.list(ctx, folder, "")
		if err != nil {
			return err
		}
		s.indexes[folder] = index
	}
	return nil
}

// Watch calls refresh with the values of each folder that has changed, until ctx is done. Call Load first.
func (s *Spring) Watch(ctx context.Context, refresh func(values map[string]string)) error {
	for ctx.Err() == nil {
		for _, folder := range SpringFolders {
			s.Requests.Add(1)
			values, index, err := s.list(ctx, folder, "&wait="+springWait+"&index="+s.indexes[folder])
			if ctx.Err() != nil {
				return nil
			} else if err != nil {
				return err
			}
			if len(values) > 0 && index != s.indexes[folder] {
				s.indexes[folder] = index
				refresh(values)
			}
		}
		poll.Pause(ctx, springDelay)
	}
	return nil
}

func (s *Spring) list(ctx context.Context, folder, query string) (values map[string]string, index string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL+"/v1/kv/"+folder+"?recurse"+query, nil)
	if err != nil {
		return nil, "", err
	}
	resp, err := s.Client.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	index = resp.Header.Get("X-Consul-Index")
	if resp.StatusCode == http.StatusNotFound {
		return nil, index, nil
	} else if resp.StatusCode != http.StatusOK {
		return nil, "", fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}
	var entries []struct {
		Key   string
		Value []byte
	}
	if err := json.NewDecoder(resp.Body).Decode(&entries); err != nil {
		return nil, "", fmt.Errorf("GET %s: %w", req.URL, err)
	}
	values = map[string]string{}
	for _, e := range entries {
		values[e.Key] = string(e.Value)
	}
	return values, index, nil
}
