package dns

import (
	"sync"
	"time"
)

const (
	// minPatience is how long a silent name server may take before the next one is asked too. Two silent ones
	// leave the third half of the shortest timeout of a client, 1 s.
	minPatience = 250 * time.Millisecond
	// maxSilences limits the silent name servers that are remembered. At the limit, all are forgotten.
	maxSilences = 4096
)

// silences shortens the wait for name servers that do not answer. A client knows only this node's server, so its own timeout
// leads it to no other. The order of the servers stays, because the first one can know names that the others do not.
// The zero value is ready for concurrent use.
type silences struct {
	mu    sync.Mutex               // guards since
	since map[nameserver]time.Time // the first query after the last answer
}

// ask records a query to a server, and returns how long to wait for it before the next one is asked. The patience counts
// from the first query that the server has not answered.
func (s *silences) ask(server nameserver, now time.Time, patience time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if since, isSilent := s.since[server]; isSilent {
		return max(patience-now.Sub(since), min(patience, minPatience))
	}
	if s.since == nil || len(s.since) == maxSilences {
		s.since = map[nameserver]time.Time{}
	}
	s.since[server] = now
	return patience
}

// end records an answer of a server.
func (s *silences) end(server nameserver) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.since, server)
}
