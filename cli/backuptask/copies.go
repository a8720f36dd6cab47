package backuptask

import (
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// maxCompared limits the files of a volume that are compared. restic lists them sorted, and the others are ignored.
	maxCompared = 10_000
	// timeMargin allows for archives and file systems that store whole seconds.
	timeMargin = 2 * time.Second
)

// A fileList has the regular files of a volume in a backup, by their path below the volume, such as /base/1.
type fileList map[string]listedFile

type listedFile struct {
	size     int64
	modified time.Time
}

// findCopies adds the volumes that have the same files as another one to b.Mismatched. Version 0.3.0 gave the command of one volume
// to each volume that joined its job, and such a backup has no tag that says so.
func (r *run) findCopies(ctx context.Context, b *backupspec.Backup) error {
	r.progress.set("comparing the volumes of the backup")
	files, err := r.listFiles(ctx, *b)
	if err != nil {
		return err
	}
	isCopy := map[string]bool{}
	for i, first := range b.Volumes {
		for _, second := range b.Volumes[i+1:] {
			// Comparing the content takes another call of restic, and can only rule a pair out.
			if isCopy[first] && isCopy[second] || !haveOneSource(files[first], files[second], nil, b.Time) {
				continue
			}
			differs, err := r.compareContent(ctx, b.ID, first, second, files[first])
			if err != nil {
				return err
			}
			if haveOneSource(files[first], files[second], differs, b.Time) {
				isCopy[first], isCopy[second] = true, true
			}
		}
	}
	for _, name := range b.Volumes {
		if isCopy[name] && !backupspec.IsFirstVolume(r.task.Repository, name) && !slices.Contains(b.Mismatched, name) {
			b.Mismatched = append(b.Mismatched, name)
		}
	}
	b.MayHaveCopies = false
	return nil
}

// listFiles returns the files of each volume of a backup, by the name of the volume.
func (r *run) listFiles(ctx context.Context, b backupspec.Backup) (map[string]fileList, error) {
	lists := map[string]fileList{}
	for _, name := range b.Volumes {
		lists[name] = fileList{}
	}
	c := &call{onMessage: func(m message) {
		volume, name, _ := strings.Cut(strings.TrimPrefix(m.Path, r.dataDir+"/"), "/")
		if files := lists[volume]; m.NodeType == "file" && files != nil && len(files) < maxCompared {
			files["/"+name] = listedFile{m.FileSize, m.Modified}
		}
	}}
	return lists, r.restic(ctx, c, "ls", "--no-lock", b.ID)
}

// compareContent returns the paths of those files whose content differs between two volumes of the backup with an id.
func (r *run) compareContent(ctx context.Context, id, first, second string, files fileList) (map[string]bool, error) {
	differs := map[string]bool{}
	c := &call{onMessage: func(m message) {
		if _, isListed := files[m.Path]; isListed && strings.Contains(m.Modifier, "M") {
			differs[m.Path] = true
		}
	}}
	return differs, r.restic(ctx, c, "diff", "--no-lock", id+":"+path.Join(r.dataDir, first), id+":"+path.Join(r.dataDir, second))
}

// haveOneSource reports whether two lists can be the results of one command that ran twice since began. Most of their paths are then
// the same, and so is each file that has not changed meanwhile. At least one file must have the same data in both.
// differs has the paths whose content is known to differ.
func haveOneSource(a, b fileList, differs map[string]bool, began time.Time) bool {
	isOld := func(f listedFile) bool { return f.modified.Before(began.Add(-timeMargin)) }
	shared, hasSameData := 0, false
	for name, inA := range a {
		inB, isShared := b[name]
		if !isShared {
			continue
		}
		isSame := inA.size == inB.size && !differs[name]
		if isOld(inA) && isOld(inB) && (!isSame || !inA.modified.Equal(inB.modified)) {
			return false
		}
		shared++
		hasSameData = hasSameData || isSame && inA.size > 0
	}
	return hasSameData && 2*shared >= max(len(a), len(b))
}
