package client

import (
	"context"
	"net/http"
	"net/url"

	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

func folderDeletionRequest(folder string, d changeset.FolderDeletion) Request {
	return Request{Method: http.MethodPost, Path: "/apply/", Key: folder, Query: url.Values{changeset.Recurse: {""}},
		Body: d.Encode(), Header: http.Header{"Content-Type": {"application/json"}}}
}

// TryDeleteFolder returns the error with which the gateway would reject DeleteFolder, or else the time of the cluster's clock.
func (c *Client) TryDeleteFolder(ctx context.Context, folder string) (now record.Version, _ error) {
	r := folderDeletionRequest(folder, changeset.FolderDeletion{})
	r.Query.Set("dry-run", "")
	var result changeset.FolderResult
	err := c.Call(ctx, r, &result)
	return result.Now, err
}

// DeleteFolder deletes the keys of a folder at one moment. After an error other than ErrUnknown, it has changed nothing.
//
// After a lost response it sends the request again, which spares the same new keys. isRepeated says so: the keys may then
// have been deleted at an earlier version than that of the result.
func (c *Client) DeleteFolder(ctx context.Context, folder string, d changeset.FolderDeletion) (
	result changeset.FolderResult, isRepeated bool, _ error,
) {
	if ctx.Err() != nil {
		return result, false, context.Cause(ctx)
	}
	uncertain, err := c.RetryWrite(ctx, folderDeletionRequest(folder, d), &result)
	if err != nil && uncertain {
		err = Unknown(err)
	}
	return result, uncertain, err
}
