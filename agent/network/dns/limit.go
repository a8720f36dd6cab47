package dns

import (
	"net/netip"
	"sync"

	"github.com/skep-project/skep/internal/id"
)

// A holder has one share of a limit: a container without a team, or all containers of a team.
type holder struct {
	container netip.Addr
	team      id.ID
}

// holderOf returns the holder for the container with an address.
func (s *server) holderOf(address netip.Addr) holder {
	if team := (*s.names.Load())[address].team; !team.IsZero() {
		return holder{team: team}
	}
	return holder{container: address}
}

// limiter limits the concurrent uses of a resource, by all holders and by each.
type limiter struct {
	total, each int

	mu       sync.Mutex // guards the fields below
	used     int
	byHolder map[holder]int // without zeros
}

func newLimiter(total, each int) *limiter {
	return &limiter{total: total, each: each, byHolder: map[holder]int{}}
}

// acquire reports whether the holder may use the resource now. The caller then calls
// release.
func (l *limiter) acquire(h holder) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.used >= l.total || l.byHolder[h] >= l.each {
		return false
	}
	l.used++
	l.byHolder[h]++
	return true
}

func (l *limiter) release(h holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used--
	if l.byHolder[h]--; l.byHolder[h] == 0 {
		delete(l.byHolder, h)
	}
}
