package stream

import (
	"context"
	"strings"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/checkpoint"
)

// This file tells a mirror which parts of its source are mirrors themselves.

// readCopies returns the parts of the folder that mirrors write to. It names no folder that the client may not read.
func (s *stream) readCopies(ctx context.Context) (copies []checkpoint.Copy, _ error) {
	if s.Checkpoints == nil {
		return nil, nil
	}
	all, err := s.Checkpoints(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range all {
		subfolder, isInside := strings.CutPrefix(c.Folder, s.folder)
		overlaps := isInside || c.Covers(s.folder)
		if c.Promoted || !overlaps {
			continue
		}
		part := checkpoint.Copy{Time: c.Time, Partial: c.Partial || c.Chain.Partial}
		if isInside {
			if _, err := s.client.Prefix(ctx, authz.Read, c.Folder); err == nil {
				part.Subfolder = subfolder
			} else if !authz.IsDenied(err) {
				return nil, err
			}
		}
		copies = append(copies, part)
	}
	return copies, nil
}
