package mirror

import (
	"strings"
	"testing"

	"ringkv/gateway/formats/checkpoint"
)

func TestAFailbackTrustsNoCheckpointWithHiddenExcludes(t *testing.T) {
	whole := checkpoint.Checkpoint{Folder: "app/", From: "app/", Cluster: "dc2", Promoted: true}
	filtered, other := whole, whole
	filtered.ExcludeFiltered = true
	other.Exclude = []string{"secret/"}
	for _, tt := range []struct {
		name               string
		inSource, inTarget []checkpoint.Checkpoint
		refusal            string
	}{
		{"no excludes", []checkpoint.Checkpoint{whole}, nil, ""},
		{"hidden in the source", []checkpoint.Checkpoint{filtered}, nil, "a token that may write the folder"},
		{"the key came from the source", []checkpoint.Checkpoint{other}, []checkpoint.Checkpoint{whole}, ""},
		{"hidden in the target", []checkpoint.Checkpoint{other}, []checkpoint.Checkpoint{filtered}, "the only copy"},
	} {
		r := &run{copiesOfTarget: tt.inSource, cluster: checkpoint.List{Mirrors: tt.inTarget}}
		err := r.checkFailback("dc2", Loss{Key: "app/secret/a"})
		if (err == nil) != (tt.refusal == "") || (err != nil && !strings.Contains(err.Error(), tt.refusal)) {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.refusal)
		}
	}
}
