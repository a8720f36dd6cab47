package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// pinnedVolumes returns those of the volumes that are pinned, by name. Their node need not answer.
func (r *repository) pinnedVolumes(ctx context.Context, volumes []string) (map[string]*controlv1.VolumeView, error) {
	var requests []*controlv1.GetVolumeRequest
	for _, name := range volumes {
		requests = append(requests, &controlv1.GetVolumeRequest{Ref: name})
	}
	pinned := map[string]*controlv1.VolumeView{}
	for i, got := range conn.ReadAll(ctx, r.api, controlv1.ControlClient.GetVolume, requests) {
		switch err := got.Err; {
		case errdefs.IsNotFound(err), errdefs.IsInvalidArgument(err), errdefs.IsFailedPrecondition(err): // no pinned volume has the name
		case err != nil:
			return nil, err
		case got.Answer.GetVolume().GetPinned():
			pinned[volumes[i]] = got.Answer.GetVolume()
		}
	}
	return pinned, nil
}

// dataInUse returns what the swarm uses under the names of the volumes.
func (r *repository) dataInUse(ctx context.Context, volumes []string) (backupspec.InUse, error) {
	saved := backupspec.TaskOf(r.scheduledJob().GetTemplate()).Repository
	short := strings.NewReplacer("s3:https://", "s3:") // restic accepts both forms
	inUse := backupspec.InUse{Data: backupspec.Data{}, Origins: map[string]string{}, IsSaved: short.Replace(saved) == short.Replace(r.location)}
	pinned, err := r.pinnedVolumes(ctx, volumes)
	for name, v := range pinned {
		inUse.Data[name], inUse.Origins[name] = formatter.ID(v.GetVolume().GetId()), v.GetVolume().GetOrigin().GetBackup()
	}
	return inUse, err
}

// choose returns the backup with all volumes whose id begins with prefix. For "", it returns the latest backup, unless that has
// several meanings.
func (r *restore) choose(backups []backupspec.Backup, prefix string) (backupspec.Backup, error) {
	found := slices.DeleteFunc(withVolumes(backups, r.volumes), func(b backupspec.Backup) bool { return !strings.HasPrefix(b.ID, prefix) })
	if prefix == "" {
		found = backupspec.Candidates(found, r.inUse)
	}
	var err error
	switch names := strings.Join(r.volumes, " and "); {
	case len(found) == 1:
		return found[0], nil
	case len(found) == 0 && prefix == "":
		err = rpc.Errorf(errdefs.ErrNotFound, "the repository has no backup of %s", names)
	case len(found) == 0:
		err = rpc.Errorf(errdefs.ErrNotFound, "backup %.64s of %s not found", prefix, names)
	case prefix != "":
		err = iostreams.UsageError("--backup %s: the ids of %d backups begin with it", prefix, len(found))
	default:
		for _, b := range found {
			r.api.Streams().Info("%s", r.describe(b))
		}
		return backupspec.Backup{}, refuse("choose one of these backups with --backup ID",
			"the latest backups of %s are of different data, as after a restore, a drill or the return of a lost host", names)
	}
	return backupspec.Backup{}, iostreams.WithHint(err, `"ctl volume backup ls `+r.volumes[0]+`" lists the backups`)
}

// describe returns a sentence about a backup of the volumes.
func (r *restore) describe(b backupspec.Backup) string {
	text := fmt.Sprintf("Backup %s is of %s, and has %s", shortID(b), r.timeOf(b), formatter.Bytes(b.Size))
	switch data := dataOf(b, r.volumes); {
	case isOrigin(b, r.inUse):
		return text + ", from which the data in use was restored."
	case data == "":
		return text + "."
	case r.inUse.Has(b):
		return text + " of the data in use."
	case len(r.inUse.Data) > 0:
		return text + " of data " + data + ", which is not in use."
	default:
		return text + " of data " + data + "."
	}
}

// isOrigin reports whether data in use was restored from b.
func isOrigin(b backupspec.Backup, inUse backupspec.InUse) bool {
	return slices.Contains(slices.Collect(maps.Values(inUse.Origins)), b.ID)
}

// dataOf returns the short ids of the data of some volumes in a backup, or "" if the backup does not record them.
func dataOf(b backupspec.Backup, volumes []string) string {
	var ids []string
	for _, name := range volumes {
		if data := b.Data[name]; data != "" {
			ids = append(ids, formatter.Short(data))
		}
	}
	return strings.Join(ids, ",")
}
