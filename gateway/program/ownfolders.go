package program

import (
	"context"

	"github.com/hashicorp/consul/api"
)

// HasKeys implements follower.OwnConsul. Consul tells every valid token whether its ACLs have left keys out of a list.
func (o ownConsul) HasKeys(ctx context.Context, folder string) (hasKeys bool, index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, consulKeyTimeout)
	defer cancel()
	names, meta, err := o.kv.Keys(folder, "/", (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
	if err != nil {
		return false, 0, err
	}
	return len(names) > 0 || meta.ResultsFilteredByACLs, meta.LastIndex, nil
}
