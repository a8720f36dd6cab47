// Package ratelimit limits the rate of requests for each caller separately, in bounded memory. Its users choose the keys and
// word the refusals.
package ratelimit

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// maxKeys limits how many callers a PerKey tracks.
const maxKeys = 8192

// A PerKey limits the rate of each key separately. When it tracks too many keys, it
// drops those that were idle long enough to regain their whole burst. If there are none,
// it refuses new keys.
type PerKey struct {
	rate  rate.Limit
	burst int

	mu   sync.Mutex // guards keys; never held during I/O
	keys map[string]*rate.Limiter
}

// NewPerKey returns a limiter with a rate per second and a burst for each key.
func NewPerKey(r rate.Limit, burst int) *PerKey {
	return &PerKey{rate: r, burst: burst, keys: map[string]*rate.Limiter{}}
}

// Allow reports whether a request of key is within its limit.
func (p *PerKey) Allow(key string) bool { return p.AllowN(key, 1) }

// AllowN is Allow for a request that counts n times.
func (p *PerKey) AllowN(key string, n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	one := p.keys[key]
	if one == nil {
		if len(p.keys) >= maxKeys && !p.dropIdle() {
			return false
		}
		one = rate.NewLimiter(p.rate, p.burst)
		p.keys[key] = one
	}
	return one.AllowN(time.Now(), n)
}

// dropIdle drops idle keys and reports whether it dropped any. The caller holds p.mu.
func (p *PerKey) dropIdle() bool {
	before := len(p.keys)
	for key, one := range p.keys {
		if one.Tokens() >= float64(p.burst) {
			delete(p.keys, key)
		}
	}
	return len(p.keys) < before
}
