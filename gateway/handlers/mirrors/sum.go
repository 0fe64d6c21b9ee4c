package mirrors

import (
	"net/http"
	"net/url"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/internal/digests"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
)

// maxSums bounds the pages that sum holds.
const maxSums = 8

func newSumQueue(set *limits.Set) *limits.Queue {
	return set.Declare("mirror_sums", maxSums, "ranges of mirrors' copies being read for a comparison",
		"spread the mirrors over more gateways").
		Queue(maxSums, 30*time.Second, "too many mirrors are comparing their copies here: try again in a moment")
}

// sum responds with the checkpoint.Sum of the keys in a range that the client may read.
func (h handlers) sum(w http.ResponseWriter, r *http.Request, client authz.Client, folder string, parameters url.Values) error {
	q, err := checkpoint.ParseSumQuery(parameters)
	if err != nil {
		return httpapi.BadRequest.WithDetail(err.Error())
	}
	release, err := h.summing.Hold(r.Context())
	if err != nil {
		return err
	}
	defer release()
	reader := digests.Reader{Store: h.Keys, Client: client, Memory: h.router.Values().OpenFor(r.Context())}
	defer reader.Memory.Close()
	var total checkpoint.Sum
	err = reader.Each(r.Context(), digests.Folder{Name: folder, Exclude: q.Exclude, ExpiresAfter: q.ExpiresAfter}, q.Range,
		func(_ string, sum checkpoint.Sum) bool {
			total.Add(sum)
			return total.Bytes <= q.MaxBytes
		})
	if err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, total)
}
