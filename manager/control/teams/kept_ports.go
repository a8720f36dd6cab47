package teams

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
)

// portCheckInterval is how often all teams together can make a node check its network, which delays its changes.
const portCheckInterval = 5 * time.Second

// KeptPorts gives teams the part of a node's network check that they may see. The zero value is ready for use.
type KeptPorts struct {
	mu     sync.Mutex // guards checks; never held during I/O
	checks map[id.ID]portCheck
}

type portCheck struct {
	began  time.Time
	faults func() ([]string, error)
}

// Faults returns the faults of a node about ports of teams, without the processes. check returns all its faults; calls within
// portCheckInterval share one result.
func (k *KeptPorts) Faults(node id.ID, check func() ([]string, error)) ([]string, error) {
	k.mu.Lock()
	if k.checks == nil {
		k.checks = map[id.ID]portCheck{}
	}
	maps.DeleteFunc(k.checks, func(_ id.ID, c portCheck) bool { return time.Since(c.began) >= portCheckInterval })
	c, recent := k.checks[node]
	if !recent {
		c = portCheck{time.Now(), sync.OnceValues(check)}
		k.checks[node] = c
	}
	k.mu.Unlock()
	all, err := c.faults()
	return keptPortFaults(all), err
}

func keptPortFaults(all []string) (faults []string) {
	for _, text := range all {
		if p, is := hostfault.ParseKeptPort(text); is {
			faults = append(faults, p.Sentence("a process"))
		}
	}
	slices.Sort(faults)
	return slices.Compact(faults)
}
