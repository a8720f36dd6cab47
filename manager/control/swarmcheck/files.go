package swarmcheck

import (
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
)

// olderVersions finds the services that a failed or undone deployment has left with older data. It reads only their target revisions, because an
// update in progress replaces the others.
func olderVersions(snap *store.Snapshot) (found weaknesses) {
	for svc := range snap.Services() {
		x, _ := id.FromBytes(svc.GetId()) // the store has validated it
		var objects, flags []string
		for _, f := range lookup.OutdatedFiles(snap, snap.Revision(x, svc.GetTarget()).GetTemplate()) {
			objects, flags = append(objects, f.Object), append(flags, f.Flags...)
		}
		if len(objects) > 0 && !svc.GetRemoving() {
			found = append(found, serviceWeakness(svc, true, "it uses an older version of "+strings.Join(objects, ", "), update(svc, flags...))...)
		}
	}
	return found
}
