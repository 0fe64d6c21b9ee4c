package backupcmd

import (
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
)

// exportRemarks collect the keys of an export or a backup that aren't what they seem.
type exportRemarks struct {
	ephemeral output.SomeKeys // keys that have to end with their sessions
}

// addLine takes a line of an export, which as a rule needn't be parsed.
func (r *exportRemarks) addLine(line []byte, holder keyfile.Holder) {
	if holder.EndsWithSession {
		rec, _ := keyfile.ParseLine(line) // without its name, the key still counts
		r.ephemeral.Add(1, rec.Key)
	}
}

func (r *exportRemarks) print(console *output.Console) {
	if r.ephemeral.N > 0 {
		console.Hint("these keys are deleted when their session ends, and an import would make them permanent: %s. ringkv "+
			"backup leaves such keys out", r.ephemeral)
	}
}
