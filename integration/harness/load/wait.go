package load

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"
)

// waitLimit is for a machine with other work to do. What is promised is checked elsewhere.
const waitLimit = 4 * time.Minute

// Eventually calls try until it returns nil. After timeout it fails the test with the last error.
func Eventually(t testing.TB, timeout time.Duration, what string, try func() error) {
	t.Helper()
	for end := time.Now().Add(timeout); ; time.Sleep(20 * time.Millisecond) {
		err := try()
		if err == nil {
			return
		}
		if time.Now().After(end) || t.Context().Err() != nil {
			t.Fatalf("not within %v: %s: %v", timeout, what, err)
		}
	}
}

// WaitWhole waits until all gateways use all nodes, and each node holds all that it should.
func WaitWhole(t testing.TB, c *Client, target Target) {
	t.Helper()
	nodes := target.Nodes()
	WaitRing(t, c, target, nodes...)
	for _, id := range nodes {
		Eventually(t, waitLimit, id+" holds all that it should", func() error {
			var status struct {
				Owned     int `json:"slots_owned"`
				Unsettled int `json:"slots_unsettled"`
				Ring      struct{ Passing int }
				// Move also counts the slots that the node hasn't begun to take over.
				Move struct {
					Unsettled int `json:"slots_unsettled"`
				}
			}
			err := c.Ask(t, target.Address(t, id), "/status", &status)
			if err == nil && (status.Ring.Passing != len(nodes) || status.Owned == 0 ||
				status.Unsettled > 0 || status.Move.Unsettled > 0) {
				err = fmt.Errorf("/status of %s: %+v", id, status)
			}
			return err
		})
	}
}

// WaitRing waits until each gateway is ready, and uses these nodes and no others.
func WaitRing(t testing.TB, c *Client, target Target, ids ...string) {
	t.Helper()
	for _, g := range target.Gateways() {
		Eventually(t, waitLimit, fmt.Sprintf("%s uses %v", g, ids), func() error {
			addr := target.Address(t, g)
			if r := c.Do(t.Context(), "GET", addr, "/readyz", nil); r.Status != 200 {
				return fmt.Errorf("/readyz: %v", r)
			}
			ring, err := c.Ring(t, addr)
			if err == nil && !slices.Equal(ring.Passing, ids) {
				err = fmt.Errorf("it uses %v; away: %v", ring.Passing, ring.Away)
			}
			return err
		})
	}
}

// A Ring is what a gateway says of the cluster.
type Ring struct {
	Generation int
	Passing    []string // ids of the nodes that are used, sorted
	Away       []string
}

// Ring asks a gateway.
func (c *Client) Ring(t testing.TB, addr string) (Ring, error) {
	t.Helper()
	var answer struct {
		Generation  int
		Nodes, Away []struct{ ID string }
	}
	if err := c.Ask(t, addr, "/ring", &answer); err != nil {
		return Ring{}, err
	}
	ring := Ring{Generation: answer.Generation}
	for _, n := range answer.Nodes {
		ring.Passing = append(ring.Passing, n.ID)
	}
	for _, n := range answer.Away {
		ring.Away = append(ring.Away, n.ID)
	}
	slices.Sort(ring.Passing)
	return ring, nil
}

// Ask decodes the JSON of a 200.
func (c *Client) Ask(t testing.TB, addr, path string, answer any) error {
	t.Helper()
	r := c.Do(t.Context(), "GET", addr, path, nil)
	if r.Status != 200 {
		return fmt.Errorf("GET %s%s: %v", addr, path, r)
	}
	return json.Unmarshal([]byte(r.Text), answer)
}
