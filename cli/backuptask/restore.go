package backuptask

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/volumespec"
)

const (
	// diskInterval is how often a restore checks the free space.
	diskInterval = 50 * time.Millisecond
	// smallestHole is the number of zeros from which restic leaves a hole in a large file.
	smallestHole = 512 << 10
)

// restore fills the mounted volumes. restic keeps the parts of files that an earlier task has written, and deletes other files.
func (r *run) restore(ctx context.Context, found listing) error {
	at := slices.IndexFunc(found.backups, func(b backup) bool { return b.ID == r.task.Backup })
	if at < 0 {
		return cmp.Or(found.damage, errNoBackup.with(r.task.Backup))
	}
	volumes, err := r.volumes()
	if err != nil {
		return err
	}
	if err := r.prepare(ctx, found.backups[at], volumes); err != nil {
		return err
	}
	args := []string{"restore", r.task.Backup + ":" + r.dataDir, "--target=" + r.dataDir, "--no-lock", "--verify", "--sparse", "--delete"}
	// A backup of live files can have other attributes, such as the labels of SELinux. No container may set those.
	args = append(args, "--include-xattr=user.*", "--include-xattr=system.posix_acl_*", "--include-xattr=security.capability")
	for _, name := range volumes {
		args = append(args, "--include=/"+name)
	}
	r.progress.set("restoring")
	c := &call{onMessage: func(m message) {
		if m.Type == "summary" {
			r.progress.set("verifying the restored files")
		} else {
			r.progress.setBytes("restoring", m.BytesRestored+m.BytesSkipped, m.TotalBytes)
		}
	}}
	hasReserve := func() error { return r.checkSpace(volumes, 0) }
	err = watch(ctx, diskInterval, hasReserve, func(ctx context.Context) error { return r.restic(ctx, c, args...) })
	return cmp.Or(err, hasReserve())
}

// prepare returns an error unless the backup has the volumes, and the rest of their files fits. It removes the sparse files of an
// interrupted restore, because restic would fill their holes.
func (r *run) prepare(ctx context.Context, b backup, volumes []string) error {
	var missing int64
	for _, name := range volumes {
		if !slices.Contains(b.Volumes, name) {
			return errNoBackup.with(fmt.Sprintf("%.8s has no volume %s", b.ID, name))
		}
		missing += b.space[name]
		err := eachFile(ctx, filepath.Join(r.dataDir, name), func(f file) error {
			if f.holes >= smallestHole {
				return os.Remove(f.path)
			}
			missing -= f.space
			return nil
		})
		if err != nil {
			return fmt.Errorf("continue the restore of %s: %w", name, err)
		}
	}
	return r.checkSpace(volumes, max(0, missing))
}

// checkSpace returns an error unless the reserve stays free after further bytes. The pinned volumes of a node share one disk.
func (c container) checkSpace(volumes []string, further int64) error {
	free, total, err := c.diskSpace(filepath.Join(c.dataDir, volumes[0]))
	if err != nil {
		return fmt.Errorf("measure the free space: %w", err)
	}
	reserve := total / 100 * volumespec.DiskReservePercent
	if free-further >= reserve {
		return nil
	}
	detail := fmt.Sprintf("%s are free, and %s (%d %%) must stay free", formatter.Bytes(free), formatter.Bytes(reserve), volumespec.DiskReservePercent)
	if further > 0 {
		detail = fmt.Sprintf("the restore needs %s, %s", formatter.Bytes(further), detail)
	}
	return errDiskFull.with(detail)
}
