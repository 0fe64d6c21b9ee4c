//go:build integration && linux

package processes

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"ringkv/gateway/handlers/stream/streamtest"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

// A drillStream keeps a copy of one folder throughout the drill, and resumes at any gateway when its stream ends.
type drillStream struct {
	mu sync.Mutex // guards the rest
	streamtest.Copy
	status int // the status of the latest response
}

func (d *drill) startStreams() {
	var gateways []string
	for _, name := range d.Gateways() {
		gateways = append(gateways, d.Address(d.t, name))
	}
	var running sync.WaitGroup
	d.t.Cleanup(running.Wait)
	d.streams = map[string]*drillStream{}
	for _, folder := range drillFolders {
		s := new(drillStream)
		d.streams[folder] = s
		running.Go(func() {
			for ctx := d.t.Context(); ctx.Err() == nil; poll.Pause(ctx, 100*time.Millisecond) {
				if err := s.read(ctx, "http://"+gateways[rand.IntN(len(gateways))]+"/watch/"+folder); err != nil {
					d.t.Errorf("the stream of %s: %v", folder, err)
					return
				}
			}
		})
	}
}

// read reads one response. A gateway that is down, refuses or aborts is no error. No heartbeat comes in time to make up
// for a change that isn't sent.
func (s *drillStream) read(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"?heartbeat=1m&cursor="+s.Resume(), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	s.mu.Lock()
	s.status = resp.StatusCode
	s.mu.Unlock()
	for lines := bufio.NewReader(resp.Body); resp.StatusCode == http.StatusOK; {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			return errors.New("it has ended as if it were complete")
		} else if err != nil {
			break
		}
		s.mu.Lock()
		_, err = s.Add(line)
		s.mu.Unlock()
		if err != nil && !errors.Is(err, streamtest.ErrEnded) {
			return err
		}
	}
	return nil
}

// checkStreams waits until each copy equals its folder, or has been refused because ringkv doesn't have that.
func (d *drill) checkStreams(r drillResult) {
	for folder, s := range d.streams {
		load.Eventually(d.t, 30*time.Second, "the stream of "+folder+" is up to date", func() error {
			s.mu.Lock()
			defer s.mu.Unlock()
			want := http.StatusOK
			if d.lost[folder] {
				want = http.StatusServiceUnavailable
			} else if d.inConsul[folder] {
				want = http.StatusNotImplemented
			}
			if s.status != want {
				return fmt.Errorf("its status is %d, want %d", s.status, want)
			}
			copied := drillKeys{}
			for key, l := range s.Keys {
				copied[key] = drillValue{Value: l.Value, Flags: l.Flags, Expires: l.Expires}
			}
			r.ended = time.Now()
			for _, key := range drillKeyNames(copied) {
				v := r.keys[key]
				if v.Session = ""; want == http.StatusOK && folderOf(key) == folder && !v.allows(copied[key], r) {
					return fmt.Errorf("its %s is %v, want %v", key, copied[key], v)
				}
			}
			return nil
		})
	}
}
