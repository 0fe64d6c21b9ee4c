package diagnosis

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"
)

// A Backup describes the last successful backup. It is the value of record.BackupKey.
type Backup struct {
	Time time.Time `json:"time"` // the point in time that the backup shows
	Name string    `json:"name"` // the name of its file
	Keys int64     `json:"keys"`
	// InConsul says that it lacks keys because Consul has them.
	InConsul bool `json:"in_consul,omitempty"`
}

const (
	maxBackupNote = 4 << 10 // bytes
	// maxBackupAhead is how far in the future a backup may be dated. A later date would silence the alert
	// on old backups until then.
	maxBackupAhead = time.Hour
)

// ParseBackup decodes the value of record.BackupKey. Any client may have written that key, so it returns
// nil for a value that describes no backup.
func ParseBackup(value []byte, now time.Time) *Backup {
	var b Backup
	if len(value) > maxBackupNote || json.Unmarshal(value, &b) != nil ||
		b.Time.Unix() <= 0 || b.Time.Sub(now) > maxBackupAhead || b.Keys < 0 {
		return nil
	}
	b.Time = b.Time.UTC()
	return &b
}

// sentence leaves out the name, which is a client's text.
func (b *Backup) sentence(now time.Time) string {
	keys := "keys"
	if b.Keys == 1 {
		keys = "key"
	}
	age := strings.ToLower(units.HumanDuration(now.Sub(b.Time)))
	text := fmt.Sprintf("Last backup: %s ago, %d %s.", age, b.Keys, keys)
	if b.InConsul {
		text += " It lacks the keys that were in Consul."
	}
	return text
}
