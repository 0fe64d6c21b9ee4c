package backups

import "ringkv/deploy/ringkv/internal/cli"

// This file has the flags of the commands that read or write a place.

// S3RoleFlag defines -s3-role.
func S3RoleFlag(flags *cli.Flags) *bool {
	return flags.Bool("s3-role", false, "get S3's credentials from the role of this machine or pod, "+
		"instead of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
}

// IdentityFlag defines -identity, and returns its paths.
func IdentityFlag(flags *cli.Flags) *[]string {
	var paths []string
	flags.RepeatableFunc("identity", "`file` with the private key of an encrypted backup. Repeat it to try several",
		func(path string) error {
			paths = append(paths, path)
			return nil
		})
	return &paths
}
