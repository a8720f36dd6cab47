package backuptask

import (
	"context"
	"path"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// maxCompared limits the entries at the top of a volume that are compared. restic lists them sorted, and the others are ignored.
	maxCompared = 10_000
	// timeMargin allows for archives and file systems that store whole seconds.
	timeMargin = 2 * time.Second
)

// A top has the entries directly in a volume of a backup, with the times of their last change. A directory that an archive
// lacks has the zero time.
type top map[string]time.Time

// findCopies adds the volumes that have the same files as another one to b.Mismatched. Version 0.3.0 gave the command of one volume
// to each volume that joined its job, and such a backup has no tag that says so.
func (r *run) findCopies(ctx context.Context, b *backupspec.Backup) error {
	tops, err := r.readTops(ctx, *b)
	if err != nil {
		return err
	}
	for _, name := range b.Volumes {
		isCopy := slices.ContainsFunc(b.Volumes, func(other string) bool { return other != name && haveOneSource(tops[name], tops[other], b.Time) })
		if isCopy && !backupspec.IsFirstVolume(r.task.Repository, name) && !slices.Contains(b.Mismatched, name) {
			b.Mismatched = append(b.Mismatched, name)
		}
	}
	b.MayHaveCopies = false
	return nil
}

// readTops returns the top of each volume of a backup, by the name of the volume.
func (r *run) readTops(ctx context.Context, b backupspec.Backup) (map[string]top, error) {
	r.progress.set("comparing the volumes of the backup")
	args, tops, changed := []string{"ls", "--no-lock", b.ID}, map[string]top{}, map[string]time.Time{}
	for _, name := range b.Volumes {
		args, tops[name] = append(args, path.Join(r.dataDir, name)), top{}
	}
	c := &call{onMessage: func(m message) {
		dir, name := path.Dir(m.Path), path.Base(m.Path)
		switch volume := path.Base(dir); {
		case dir == r.dataDir: // restic lists a directory before its entries
			changed[name] = m.Modified
		case path.Dir(dir) != r.dataDir || tops[volume] == nil || len(tops[volume]) >= maxCompared:
		case m.NodeType == "dir" && m.Modified.Equal(changed[volume]): // the agent gives that time to a directory which an archive lacks
			tops[volume][name] = time.Time{}
		default:
			tops[volume][name] = m.Modified
		}
	}}
	return tops, r.restic(ctx, c, args...)
}

// haveOneSource reports whether two tops can be the results of one command that ran twice since began. Most of their names are then
// the same, and an entry has the same time in both unless it has changed meanwhile. Two databases of one kind differ in these times.
func haveOneSource(a, b top, began time.Time) bool {
	isOld := func(t time.Time) bool { return t.Before(began.Add(-timeMargin)) }
	shared := 0
	for name, inA := range a {
		inB, isShared := b[name]
		if !isShared {
			continue
		}
		if isOld(inA) && isOld(inB) && !inA.Equal(inB) {
			return false
		}
		shared++
	}
	return shared > 0 && 2*shared >= max(len(a), len(b))
}
