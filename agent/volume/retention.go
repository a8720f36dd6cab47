package volume

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// The limits of the kept copies. A copy beyond them is deleted.
const (
	// keepTime is how long a copy is kept.
	keepTime = 7 * 24 * time.Hour
	// keptPercent limits the copies of a node together. It is a part of the space, and of the inodes, that the disk would have
	// free without them. A part of the whole disk would either not protect a disk that is almost full, or give up a large database.
	keptPercent = 75
	// maxKept limits the number of copies, because each list of the volumes has them all.
	maxKept = 1000
)

// The reasons for the deletion of written data.
const (
	reasonExpired  = "it was kept for 7 days"
	reasonReplaced = "its slot has a larger copy and a newer copy"
	reasonRemoved  = "a command has removed it"
)

var (
	reasonNoSpace = fmt.Sprintf("kept copies may take only %d %% of the disk space that is free without them", keptPercent)
	reasonTooMany = fmt.Sprintf("a node keeps at most %d copies", maxKept)
)

// A keptCopy is a kept volume with its record.
type keptCopy struct {
	name string
	record
}

// A verdict says that a copy must be deleted, and why.
type verdict struct{ name, reason string }

// planDeletions returns the copies to delete at the time now. free is what the disk has left beside the copies.
func planDeletions(copies []keptCopy, free exec.DiskSize, now time.Time) []verdict {
	r := retention{left: slices.Clone(copies)}
	slices.SortFunc(r.left, func(a, b keptCopy) int { return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.name, b.name)) })
	// "ctl explain" tells the user to stop a task with misplaced data and to choose its copy. So the space does not limit that copy.
	largest, _ := r.bestOfSlots()
	r.exempt = make(map[string]bool)
	for _, c := range r.left {
		r.exempt[c.name] = largest[c.name] && c.Owner.Misplaced
	}
	taken := r.size()
	limit := exec.DiskSize{Bytes: share(free.Bytes + taken.Bytes), Files: share(free.Files + taken.Files)}
	exceeds := func(size exec.DiskSize) bool { return size.Bytes > limit.Bytes || size.Files > limit.Files }

	r.drop(reasonExpired, func(c keptCopy) bool { return !now.Before(c.Kept.until()) })
	r.drop(reasonNoSpace, func(c keptCopy) bool { return !r.exempt[c.name] && exceeds(c.Kept.size()) }) // it must not push out the others first
	largest, newest := r.bestOfSlots()
	r.drop(reasonReplaced, func(c keptCopy) bool { return !largest[c.name] && !newest[c.name] })
	r.drop(reasonNoSpace, func(c keptCopy) bool { return !largest[c.name] && exceeds(r.size()) })
	r.drop(reasonNoSpace, func(c keptCopy) bool { return !r.exempt[c.name] && exceeds(r.size()) })
	slices.SortStableFunc(r.left, func(a, b keptCopy) int { return cmp.Compare(a.Kept.Bytes, b.Kept.Bytes) })
	r.drop(reasonTooMany, func(keptCopy) bool { return len(r.left) > maxKept }) // many small jobs must not push out a database
	return r.verdicts
}

func share(n uint64) uint64 { return n/100*keptPercent + n%100*keptPercent/100 }

// A retention is the state of planDeletions.
type retention struct {
	left []keptCopy
	// exempt has the names of the copies whose size does not count.
	exempt   map[string]bool
	verdicts []verdict
}

// drop moves the copies for which must is true from left to verdicts, one after the other.
func (r *retention) drop(reason string, must func(keptCopy) bool) {
	for i := 0; i < len(r.left); {
		if c := r.left[i]; must(c) {
			r.left, r.verdicts = slices.Delete(r.left, i, i+1), append(r.verdicts, verdict{c.name, reason})
		} else {
			i++
		}
	}
}

func (r *retention) size() (sum exec.DiskSize) {
	for i := range r.left {
		if c := &r.left[i]; !r.exempt[c.name] {
			sum.Bytes, sum.Files = sum.Bytes+c.Kept.Bytes, sum.Files+c.Kept.Files
		}
	}
	return sum
}

// bestOfSlots returns the names of the largest and of the newest copy for each slot and path. Of copies with the same size, the
// oldest is the largest, because later tasks have started without its data. left must be sorted by age.
func (r *retention) bestOfSlots() (largest, newest map[string]bool) {
	type place struct {
		service, target string
		slot            uint64
	}
	groups := make(map[place][]keptCopy)
	for _, c := range r.left {
		at := place{cmp.Or(c.Owner.Service, c.name), c.Owner.Target, c.Owner.Slot} // a copy without an owner is alone
		groups[at] = append(groups[at], c)
	}
	largest, newest = make(map[string]bool), make(map[string]bool)
	for _, all := range groups {
		largest[slices.MaxFunc(all, func(a, b keptCopy) int { return cmp.Compare(a.Kept.Bytes, b.Kept.Bytes) }).name] = true
		newest[all[len(all)-1].name] = true
	}
	return largest, newest
}
