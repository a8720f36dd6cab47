// Package userns gives a container user and group ids that nothing else on its host has.
//
//	ids, err := ranges.Allocate(task, named)
//	err = userns.Create(ids, userPath, networkPath)
//	…
//	err = errors.Join(userns.Delete(userPath), ranges.Release(task))
//
// Package agent/containerd joins the container to the namespaces and maps its mounts. Package internal/idmap translates ids.
//
// Invariant: the ranges of two tasks never overlap, also after a crash or a change of the pool.
package userns

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	// rangeSize is the number of the host's ids that one task takes.
	rangeSize = 100_000
	// LowIDs is the number of ids, from 0, that each container has.
	LowIDs = 65_536
	// MaxHighIDs limits the single higher ids of a container. A task that names more is rejected.
	MaxHighIDs = 32

	// A pool lies between the usual users of a host and the user of the guards.
	lowestID, highestID = 100_000, 2_147_399_999
)

// A Pool contains the ids of a host, from First to Last, that its containers can get.
type Pool struct{ First, Last uint32 }

// DefaultPool has 1,470 ranges above the ids of useradd, systemd-nspawn and SSSD.
var DefaultPool = Pool{First: 2_000_300_000, Last: 2_147_299_999}

// ParsePool parses "FIRST-LAST".
func ParsePool(text string) (Pool, error) {
	from, to, _ := strings.Cut(text, "-")
	first, firstErr := strconv.ParseUint(from, 10, 32)
	last, lastErr := strconv.ParseUint(to, 10, 32)
	if firstErr != nil || lastErr != nil || first < lowestID || last > highestID || last+1 < first+rangeSize {
		return Pool{}, fmt.Errorf("%.40q: want FIRST-LAST between %d and %d, with %d ids for each container", text, lowestID, highestID, rangeSize)
	}
	return Pool{First: uint32(first), Last: uint32(last)}, nil
}

// String returns the text that ParsePool accepts.
func (p Pool) String() string { return fmt.Sprintf("%d-%d", p.First, p.Last) }

// ranges returns the number of containers for which the pool has ids.
func (p Pool) ranges() uint32 { return (p.Last - p.First + 1) / rangeSize }
