package placement

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"ringkv/hashring"
)

// ErrMalformed is wrapped by every error about a document that breaks a rule of this package.
var ErrMalformed = errors.New("placement document is malformed")

// ErrFormat is wrapped by the error about a document of another version, which this one can't read.
var ErrFormat = errors.New("another version of ringkv wrote the placement")

// format is the number of what documents say. Earlier ones had none. Whoever adds a member that must
// not get lost has to count it up: programs drop members that they don't know.
//
// Only a closed document has closedFormat, so that programs of 0.13 don't serve its cluster. They may once it is open.
const (
	format       = 1
	closedFormat = 2
)

// Limits of a document. Consul refuses values above 512 KiB.
const (
	MaxBytes = 512 << 10
	// MaxGeneration is the largest whole number that every reader of JSON keeps exact.
	MaxGeneration = 1<<53 - 1

	maxName     = 255
	maxReplicas = 255
	maxLog      = 128
	maxWhy      = 2048
)

// A Node is one member of the placement. ID and Disk together are its identity: the same id on
// another disk is another node, which holds nothing of what this one held.
type Node struct {
	ID     string `json:"id"`
	Weight int    `json:"weight"`
	Zone   string `json:"zone,omitempty"`
	Disk   string `json:"disk,omitempty"`
}

// An Entry is an earlier generation in a document's log.
type Entry struct {
	Generation uint64 `json:"generation"`
	Replicas   int    `json:"replicas"`
	Nodes      []Node `json:"nodes"`
}

// A Document says which nodes should hold the data. It is immutable once made; use Next for the one
// that follows.
type Document struct {
	// Cluster is the ID of the cluster: see cluster.go. Founded is when that began, zero if 0.4 or earlier
	// founded it. Wire is the lowest version of the wire protocol that a node was last seen to offer, 0 if that isn't
	// known. A document that 0.4 or earlier wrote has none of the three, and the controller adds them.
	Cluster string    `json:"cluster,omitempty"`
	Founded time.Time `json:"founded,omitzero"`
	Wire    int       `json:"wire,omitempty"`

	// Closed says that the cluster was rebuilt, and serves no client until its keys are restored. Opened is when that last
	// ended, and zero for a cluster that was never closed. See closed.go.
	Closed bool      `json:"closed,omitempty"`
	Opened time.Time `json:"opened,omitzero"`

	Generation uint64 `json:"generation"`
	Slots      int    `json:"slots"`
	// copies of each key; where there are fewer nodes, each holds all
	Replicas int    `json:"replicas"`
	Why      string `json:"why,omitempty"`
	// Lost and Left are identities (see Identity) of nodes that are in no placement any more: gone
	// for good, as an operator says, or asked to leave.
	Lost  []string `json:"lost,omitempty"`
	Left  []string `json:"left,omitempty"`
	Nodes []Node   `json:"nodes"`         // sorted by id
	Log   []Entry  `json:"log,omitempty"` // earlier generations, newest first
}

// Parse reads a document. The error wraps ErrMalformed and names the rule that was broken.
func Parse(data []byte) (*Document, error) {
	if len(data) > MaxBytes {
		return nil, fmt.Errorf("%w: %d bytes, at most %d are allowed", ErrMalformed, len(data),
			MaxBytes)
	}
	var in struct {
		Format int
		Document
		Generation *uint64 `json:"generation"` // a pointer, as a missing one must not read as 0
	}
	err := json.Unmarshal(data, &in)
	switch {
	case in.Format > closedFormat:
		return nil, fmt.Errorf("%w: its format is %d, not %d; start that version here", ErrFormat,
			in.Format, closedFormat)
	case in.Slots != hashring.Slots && in.Slots > 0:
		return nil, fmt.Errorf("%w: it has %d slots, not %d; save the keys of its cluster with "+
			"`ringkv export -data`, then delete the placement from Consul's KV", ErrFormat, in.Slots,
			hashring.Slots)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if in.Generation == nil {
		return nil, fmt.Errorf("%w: no generation", ErrMalformed)
	}
	d := in.Document
	d.Generation = *in.Generation
	if err := d.Validate(); err != nil {
		return nil, err
	}
	return &d, nil
}

// Validate returns an error that wraps ErrMalformed if the document breaks a rule, one about its
// size excepted.
func (d *Document) Validate() error {
	switch {
	case d.Slots != hashring.Slots:
		return fmt.Errorf("%w: it has %d slots, this program has %d", ErrMalformed, d.Slots,
			hashring.Slots)
	case d.Replicas < 1 || d.Replicas > maxReplicas:
		return fmt.Errorf("%w: replicas is %d, must be 1 to %d", ErrMalformed, d.Replicas,
			maxReplicas)
	case d.Generation > MaxGeneration:
		return fmt.Errorf("%w: generation %d is above %d", ErrMalformed, d.Generation,
			uint64(MaxGeneration))
	case !printable(d.Cluster):
		return fmt.Errorf("%w: cluster is longer than %d bytes or not printable", ErrMalformed, maxName)
	case len(d.Why) > maxWhy || !utf8.ValidString(d.Why):
		return fmt.Errorf("%w: why is longer than %d bytes, or no UTF-8", ErrMalformed, maxWhy)
	}
	if err := checkNodes(d.Nodes); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if err := d.checkDeparted(); err != nil {
		return err
	}
	return d.checkLog()
}

func (d *Document) checkLog() error {
	if len(d.Log) > maxLog {
		return fmt.Errorf("%w: log lists %d generations, at most %d are allowed", ErrMalformed,
			len(d.Log), maxLog)
	}
	above := d.Generation
	for _, e := range d.Log {
		if e.Generation >= above {
			return fmt.Errorf("%w: log lists generation %d after %d, must be newest first",
				ErrMalformed, e.Generation, above)
		}
		if e.Replicas < 1 || e.Replicas > maxReplicas {
			return fmt.Errorf("%w: replicas of generation %d is %d, must be 1 to %d", ErrMalformed,
				e.Generation, e.Replicas, maxReplicas)
		}
		if err := checkNodes(e.Nodes); err != nil {
			return fmt.Errorf("%w: generation %d: %w", ErrMalformed, e.Generation, err)
		}
		above = e.Generation
	}
	return nil
}

// checkNodes reports what is wrong with a list of nodes.
func checkNodes(nodes []Node) error {
	if len(nodes) == 0 {
		return errors.New("it lists no nodes")
	}
	for i, n := range nodes {
		if err := n.Validate(); err != nil {
			return err
		}
		if i > 0 && nodes[i-1].ID >= n.ID {
			return fmt.Errorf("node %q stands after %q: nodes must be sorted by id, each once",
				n.ID, nodes[i-1].ID)
		}
	}
	return nil
}

// Validate returns an error if n can't stand in a document.
func (n Node) Validate() error {
	if n.ID == "" {
		return errors.New("a node has no id")
	}
	if strings.Contains(n.ID, "/") {
		return fmt.Errorf("the id %.64q has a slash in it, which would make its identity ambiguous",
			n.ID)
	}
	for _, s := range []string{n.ID, n.Zone, n.Disk} {
		if !printable(s) {
			return fmt.Errorf("id, zone or disk %.64q is longer than %d bytes or not printable",
				s, maxName)
		}
	}
	if n.Weight < 1 || n.Weight > hashring.MaxWeight {
		return fmt.Errorf("weight of %q is %d, must be 1 to %d", n.ID, n.Weight, hashring.MaxWeight)
	}
	return nil
}

func printable(s string) bool { return len(s) <= maxName && printableText(s) }

func printableText(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool {
		return r == utf8.RuneError || !unicode.IsPrint(r)
	})
}

// Has reports whether id on that disk belongs to the present generation.
func (d *Document) Has(id, disk string) bool { return has(d.Nodes, id, disk) }

func has(nodes []Node, id, disk string) bool {
	n, ok := find(nodes, id)
	return ok && n.Disk == disk
}

// Same reports whether d and o place data alike at the same generation; why and the log may differ.
func (d *Document) Same(o *Document) bool {
	return d.Generation == o.Generation && d.Replicas == o.Replicas &&
		slices.Equal(d.Nodes, o.Nodes) &&
		slices.Equal(d.Lost, o.Lost) && slices.Equal(d.Left, o.Left)
}

func find(nodes []Node, id string) (Node, bool) {
	i, ok := slices.BinarySearchFunc(nodes, id,
		func(n Node, id string) int { return strings.Compare(n.ID, id) })
	if !ok {
		return Node{}, false
	}
	return nodes[i], true
}

// Encode writes the document as JSON that reads well in Consul's UI: a line for each node, and one
// for each earlier generation. The error wraps ErrMalformed if Parse would refuse the outcome.
func (d *Document) Encode() ([]byte, error) {
	if err := d.Validate(); err != nil {
		return nil, err
	}
	number := format
	if d.Closed {
		number = closedFormat
	}
	compact, err := json.Marshal(struct {
		Format int `json:"format"`
		*Document
	}{number, d})
	if err != nil {
		return nil, fmt.Errorf("encode placement: %w", err)
	}
	// Strings have none of these marks in them: their quotes are escaped.
	nodes, log, logged := strings.Cut(string(compact), `"log":[`)
	text := strings.ReplaceAll(nodes, `"nodes":[`, "\n\"nodes\":[")
	text = strings.ReplaceAll(text, `{"id":`, "\n {\"id\":")
	if logged {
		text += "\n\"log\":[" + strings.ReplaceAll(log, `{"generation":`, "\n {\"generation\":")
	}
	text += "\n"
	if len(text) > MaxBytes {
		return nil, fmt.Errorf("%w: %d nodes and %d old generations take %d bytes, more than %d",
			ErrMalformed, len(d.Nodes), len(d.Log), len(text), MaxBytes)
	}
	return []byte(text), nil
}
