package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ClaimUnpinned marks the name of a volume from the end of its pin until an operator pins it again. Its owner is the cluster.
const ClaimUnpinned = "unpinned-volume"

// MaxUnpinned limits the marked names of each team, and those outside of teams. A new one replaces the oldest.
const MaxUnpinned = 1000

// UnpinnedAt returns the index of the entry that has marked the name of a volume as unpinned, or 0.
func (s *Snapshot) UnpinnedAt(name string) uint64 { return s.Claim(ClaimUnpinned, name).GetVersion() }

// HasUnpinned reports whether any name is marked as unpinned.
func (s *Snapshot) HasUnpinned() bool {
	for range s.ClaimsOn(ClaimUnpinned, "") {
		return true
	}
	return false
}

// MarkUnpinned marks the name of a volume, or renews its mark.
func (tx *Tx) MarkUnpinned(name string) (err error) {
	team := tx.TeamOf(name)
	marks := slices.DeleteFunc(slices.Collect(tx.ClaimsOn(ClaimUnpinned, "")), func(c *modelv1.Claim) bool {
		return tx.TeamOf(c.GetKey()) != team || c.GetKey() == name
	})
	if len(marks) >= MaxUnpinned {
		oldest := slices.MinFunc(marks, func(a, b *modelv1.Claim) int { return cmp.Compare(a.GetVersion(), b.GetVersion()) })
		err = tx.ClearUnpinned(oldest.GetKey())
	}
	return errors.Join(err, tx.ClearUnpinned(name), tx.Claim(ClaimUnpinned, name, id.Of(tx.Cluster().GetId())))
}

// ClearUnpinned removes the mark of a name, if it has one.
func (tx *Tx) ClearUnpinned(name string) error {
	if owner, marked := tx.Holder(ClaimUnpinned, name); marked {
		return tx.Release(ClaimUnpinned, name, owner)
	}
	return nil
}

// ownsMark reports whether c, which may be nil, marks a name of the teams as unpinned.
func (sc teamScope) ownsMark(c *modelv1.Claim) bool {
	return c.GetKind() == ClaimUnpinned && sc.owns(c.GetKey())
}
