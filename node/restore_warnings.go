package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxNamedUsers limits the users that a warning names. It counts the others.
const maxNamedUsers = 20

// restoreWarnings returns what the operator must check after this node has restored snap.
func (n *Node) restoreWarnings(snap *store.Snapshot, now time.Time) (warnings []string) {
	if level := snap.FeatureLevel(); level < featurelevel.Floor {
		warnings = append(warnings, fmt.Sprintf("the restore has raised the swarm from feature level %d to %d: "+
			"follow the upgrade steps in the changelog of each version in between", level, featurelevel.Floor))
	}
	for node := range snap.Nodes() {
		if featurelevel.HasOlderAgent(node, featurelevel.Floor) {
			warnings = append(warnings, `the backup has nodes with a version before `+featurelevel.FloorVersion+`, whose tasks are not replaced, and for which new tasks wait: `+
				`install this version on their hosts, and remove the lost ones with "ctl node rm --force"`)
			break
		}
	}
	var users []string
	for u := range snap.Users() {
		if now.UnixNano() < u.GetCurrent().GetNotAfter() && !store.IsLockedOut(snap.Cluster(), u) {
			users = append(users, fmt.Sprintf("%s (%s)", u.GetName(), rpc.RoleName(u.GetRole())))
		}
	}
	slices.Sort(users)
	if len(users) > maxNamedUsers {
		users = append(users[:maxNamedUsers], fmt.Sprintf("and %d more", len(users)-maxNamedUsers))
	}
	if len(users) > 0 {
		warnings = append(warnings, fmt.Sprintf(`these users have access, even if they were removed after the backup: %s; remove such users again with "ctl user rm", and replace each context that you had revoked with "ctl user renew USER -o FILE"`, strings.Join(users, ", ")))
	}
	for range snap.Issuers() {
		warnings = append(warnings, `the rules for logins are those of the backup, even if they were removed after it: check them with "ctl issuer ls" and "ctl issuer inspect"`)
		break
	}
	for d := range snap.OpenDeployments() {
		if d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING {
			warnings = append(warnings, fmt.Sprintf("deployment %d of stack %s was running at the time of the backup, and does not continue: deploy the stack again", d.GetNumber(), d.GetStack()))
		}
	}
	if snap.Cluster().GetSpec().GetAutolock() {
		warnings = append(warnings, `the unlock key is that of the backup, even if it was rotated after it: store the key of "ctl swarm unlock-key" before this manager restarts`)
	}
	if next := clusterspec.NextRootRotation(snap.Cluster()); !next.IsZero() && !now.Before(next) {
		warnings = append(warnings, `a scheduled root rotation begins now, and waits for each node of the backup: remove lost ones with "ctl node rm"`)
	}
	switch schedule := snap.Cluster().GetSpec().GetBackup(); {
	case schedule.GetRepository() != "":
		warnings = append(warnings, backup.PausedText(schedule))
	case schedule.GetEvery() > 0 && n.cfg.BackupCommand == "":
		warnings = append(warnings, "the scheduled backups fail until you start this daemon with --backup-command")
	}
	return warnings
}
