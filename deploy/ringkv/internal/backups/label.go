package backups

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// A label is what retention has to know of a backup. It stands in the header of gzip or age, whose readers skip it. So
// it takes neither a private key nor more than the file's first bytes. Backups of release 0.4 have none.
type label struct {
	origin
	keys int
	size int64 // bytes of the whole file
}

// An origin tells clusters apart. Its cluster is 0 if the gateway didn't tell its ID. Its time is 0 if the cluster's
// note of its last backup was once written by release 0.4, which doesn't have that time.
type origin struct {
	cluster     uint32 // a hash of Manifest.Cluster
	firstBackup int64  // Manifest.FirstBackup in Unix seconds
}

func originOf(m Manifest) origin {
	return origin{crc32.ChecksumIEEE([]byte(m.Cluster)), max(m.FirstBackup.Unix(), 0)}
}

// mayHaveMade reports whether a backup with that origin and time counts as one of this cluster.
func (o origin) mayHaveMade(other origin, at time.Time) bool {
	switch {
	case o.cluster != 0 && other.cluster != 0:
		return o.cluster == other.cluster
	case o.firstBackup != 0 && other.firstBackup != 0:
		return o.firstBackup == other.firstBackup
	}
	return at.Unix() >= o.firstBackup
}

const (
	labelName = "ringkv-backup"
	// labelEnd is an offset that lies behind the label in both kinds of header.
	labelEnd = 128
)

// String has the same length for all labels, so that one can replace another.
func (l label) String() string {
	return fmt.Sprintf("%s %019d %019d %019d %08x", labelName, l.firstBackup, l.keys, l.size, l.cluster)
}

// gzipExtra returns the label as the Extra field of a gzip header.
func (l label) gzipExtra() []byte { return subfield("RL", []byte(l.String())) }

// gzipExtraOffset is where that field begins in a file, by RFC 1952.
const gzipExtraOffset = 12

// readLabel returns the label of a backup, which is zero if it has none.
func readLabel(ctx context.Context, in blobstore.Place, name string) (label, error) {
	file, _, err := in.Get(ctx, name)
	if err != nil {
		return label{}, err
	}
	defer file.Close()
	start, err := io.ReadAll(io.LimitReader(file, labelEnd))
	_, numbers, _ := bytes.Cut(start, []byte(labelName))
	var l label
	_, invalid := fmt.Sscanf(string(numbers), " %19d %19d %19d %8x", &l.firstBackup, &l.keys, &l.size, &l.cluster)
	if invalid != nil {
		return label{}, err
	}
	return l, err
}
