package consulproxy

import (
	"context"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/handlers/consulapi"
)

// unlimitedRate is below the number by which some agents say that they have no rate limit. Others say -1.
const unlimitedRate = 1e9

// RateLimit asks the agent for its rate limit. If it doesn't say, as to a token without agent:read, there is none.
func (p *Proxy) RateLimit(ctx context.Context) consulapi.RateLimit {
	if p.own == nil {
		return consulapi.RateLimit{}
	}
	ctx, cancel := context.WithTimeout(ctx, stallTime)
	defer cancel()
	var self struct {
		DebugConfig struct {
			RPCRateLimit float64
			RPCMaxBurst  int
		}
	}
	_, err := p.own.Raw().Query(selfPath, &self, new(consul.QueryOptions).WithContext(ctx))
	config := self.DebugConfig
	if err != nil || config.RPCRateLimit <= 0 || config.RPCRateLimit >= unlimitedRate {
		return consulapi.RateLimit{}
	}
	return consulapi.RateLimit{PerSecond: config.RPCRateLimit, Burst: config.RPCMaxBurst}
}
