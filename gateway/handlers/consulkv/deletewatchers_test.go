package consulkv_test

import (
	"bufio"
	"fmt"
	"hash/crc32"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/handlers/stream/streamtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// unevenPeers delay the writes of each key by a time of its own, so that readers run between them.
type unevenPeers struct{ *clustertest.Cluster }

func (p unevenPeers) Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	if req.Op == wire.OpAcceptBatch { // its keys are then sent one by one
		to <- wire.Reply{Node: node, Err: wire.ErrNotSent}
		return
	}
	if req.Op != wire.OpWrite && req.Op != wire.OpAccept {
		p.Cluster.Send(node, addr, req, deadline, to)
		return
	}
	sent := *req
	time.AfterFunc(time.Duration(crc32.ChecksumIEEE([]byte(req.Key))%40)*time.Millisecond,
		func() { p.Cluster.Send(node, addr, &sent, deadline, to) })
}

// The first folder is deleted by a transaction, and the second key by key.
func TestNobodySeesAPartOfAFolder(t *testing.T) {
	tier.CI(t)
	deleteBesideReaders(t, 60)
	deleteBesideReaders(t, record.MaxTransactionKeys+1)
}

func deleteBesideReaders(t *testing.T, keys int) {
	synctest.Test(t, func(t *testing.T) {
		reader := clustertest.NewStore(t)
		for i := range keys {
			reader.Fill(fmt.Sprint("f/", i))
		}
		r := consulkv.NewTestRouter(t, reader, reader, consulkv.Options{})
		stream.Mount(r, authz.NewStreams(consulkv.NewTestWatcher(t, reader, 0), cdc.Source{}), nil, stream.Options{})
		c := consulkv.NewPipeClient(t, r)
		isEmpty := func(who string, seen int) bool {
			if seen != 0 && seen != keys {
				t.Errorf("%s has seen %d of %d keys", who, seen, keys)
			}
			return seen != keys
		}
		var clients sync.WaitGroup
		clients.Go(func() {
			for seen, _ := c.CountKeys("f/?recurse"); !isEmpty("a list", seen); seen, _ = c.CountKeys("f/?recurse") {
				time.Sleep(7 * time.Millisecond) // fake time
			}
		})
		clients.Go(func() {
			for seen, index := c.CountKeys("f/?recurse"); !isEmpty("a blocking query", seen); {
				seen, index = c.CountKeys("f/?recurse&index=" + index)
			}
		})
		clients.Go(func() {
			resp, err := c.Get("http://x/watch/f/")
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = resp.Body.Close() }() // the stream has no end
			var folder streamtest.Copy
			for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
				applied, err := folder.Add(lines.Bytes())
				if err != nil {
					t.Error(err)
				}
				if applied && isEmpty("a stream", len(folder.Keys)) {
					return
				}
			}
			t.Error("the stream has ended before the deletion")
		})
		time.Sleep(time.Second) // fake time
		writer, err := coordinator.New(reader.Cluster.View, unevenPeers{reader.Cluster},
			record.NewClock(time.Now, 99, record.DefaultMaxSkew), coordinator.Options{})
		if err != nil {
			t.Fatal(err)
		}
		w, other := httptest.NewRecorder(), consulkv.NewTestRouter(t, reader, writer, consulkv.Options{})
		other.ServeHTTP(w, httptest.NewRequest("DELETE", "/v1/kv/f/?recurse", nil))
		if w.Code != 200 {
			t.Errorf("DELETE = %d %s", w.Code, w.Body)
		}
		clients.Wait()
		time.Sleep(time.Second) // fake time, for the last writes
	})
}
