package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// claimUnpinned marks the name of a volume from the end of its pin until an operator pins it again. Its owner is the cluster.
const claimUnpinned = "unpinned-volume"

// MaxUnpinned limits the marked names of each team, and those outside of teams. A new one replaces the oldest.
const MaxUnpinned = 1000

// UnpinnedAt returns the index of the entry that has marked the name of a volume as unpinned, or 0.
func (s *Snapshot) UnpinnedAt(name string) uint64 { return s.Claim(claimUnpinned, name).GetVersion() }

// HasUnpinned reports whether any name is marked as unpinned.
func (s *Snapshot) HasUnpinned() bool {
	for range s.ClaimsOn(claimUnpinned, "") {
		return true
	}
	return false
}

// MarkUnpinned marks the name of a volume, unless it is marked. It does nothing below feature level 5.
func (tx *Tx) MarkUnpinned(name string) (err error) {
	if tx.FeatureLevel() < featurelevel.Fifth || tx.UnpinnedAt(name) != 0 {
		return nil
	}
	team := tx.TeamOf(name)
	marks := slices.DeleteFunc(slices.Collect(tx.ClaimsOn(claimUnpinned, "")), func(c *modelv1.Claim) bool { return tx.TeamOf(c.GetKey()) != team })
	if len(marks) >= MaxUnpinned {
		oldest := slices.MinFunc(marks, func(a, b *modelv1.Claim) int { return cmp.Compare(a.GetVersion(), b.GetVersion()) })
		err = tx.ClearUnpinned(oldest.GetKey())
	}
	return errors.Join(err, tx.Claim(claimUnpinned, name, asID(tx.Cluster().GetId())))
}

// ClearUnpinned removes the mark of a name, if it has one.
func (tx *Tx) ClearUnpinned(name string) error {
	if owner, marked := tx.Holder(claimUnpinned, name); marked {
		return tx.Release(claimUnpinned, name, owner)
	}
	return nil
}

// ownsMark reports whether c, which may be nil, marks a name of the teams as unpinned.
func (sc teamScope) ownsMark(c *modelv1.Claim) bool {
	return c.GetKind() == claimUnpinned && sc.owns(c.GetKey())
}
