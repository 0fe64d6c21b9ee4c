package mirror

import (
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
)

// This file has what mirror, promote and status say about a mirror.

// Name returns the name of a mirror's folder in a form that is safe to print. It is * for all keys.
func Name(folder string) string {
	if folder == "" {
		return "*"
	}
	return output.Printable(folder)
}

// AgeOf returns how long ago a time of the source was. The source's clock may be ahead of this machine's.
func AgeOf(t time.Time) time.Duration { return max(time.Since(t), 0).Round(time.Second) }

// MayHaveSessionKeys recognizes a checkpoint of release 0.9.
func MayHaveSessionKeys(c checkpoint.Checkpoint) bool { return !c.NoSessionKeys && !c.Time.IsZero() }

// DescribeRefusedDeletion says what a mirror has stopped at.
func DescribeRefusedDeletion(c checkpoint.Checkpoint) string {
	const text = "a mass deletion in the source"
	if lost := c.RecentKeys - c.Keys; lost > 0 {
		return text + ", after the copy had lost " + output.Count(lost, "key")
	}
	return text
}

// FolderOperand returns a mirror's folder as the last argument of a suggested command.
func FolderOperand(folder string) string {
	if folder == "" {
		return "-all"
	}
	return output.ShellOperand(folder)
}
