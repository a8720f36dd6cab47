package teams_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

func TestATeamRestoresOnlyItsOwnVolumes(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.populate("shop")
		w.populate("bank")
		both, err := w.ForTeams(w.Ctx(), []string{"shop", "bank"}, false)
		w.must(both, err)
		replace := func(s any, name, source, node string) error {
			req := &controlv1.ReplaceVolumesRequest{RequestId: swarmtest.NewRequestID(), Sources: map[string]string{name: source}, Node: node}
			_, err := s.(controlv1.ControlServer).ReplaceVolumes(w.Ctx(), req)
			return err
		}
		shop := w.as("shop")
		w.WantRefusal(replace(shop, "shop_db", "bank_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to no team", "")
		w.WantRefusal(replace(shop, "db", "shop_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to no team", "")
		w.WantRefusal(replace(both, "shop_db", "bank_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to another team", "")
		w.WantRefusal(replace(shop, "shop_db", "shop_idle", "dev01"), errdefs.IsPermissionDenied, "does not satisfy", "")

		const mount = `template {container {mounts {type: MOUNT_TYPE_VOLUME target: "/data" source: %q %s}}}`
		const job, snapshot = `spec {replicated_job {completions: 1}}`, `volume_snapshot {method: METHOD_COMMAND command: "dump"}`
		w.must(w.service(w.Server, "reader", fmt.Sprintf(mount, "shop_read", "")))
		w.Settle(nil)
		w.WantRefusal(replace(shop, "shop_read", "shop_idle", "dev02"), errdefs.IsFailedPrecondition, "a service outside of the team", "ask an admin")
		w.must(nil, replace(shop, "shop_db", "shop_idle", "dev02"))

		w.must(w.service(w.Server, "saver", job, fmt.Sprintf(mount, "shop_db", snapshot)))
		resp, err := shop.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "shop_db"})
		if err != nil || resp.GetVolume().GetBackup() == nil || strings.Contains(resp.String(), "saver") {
			w.Errorf("got %v, %v; want a backup without the name of its job", resp, err)
		}
		w.must(w.service(shop, "shop_saver", job, fmt.Sprintf(mount, "shop_db", snapshot)))
		_, err = w.service(shop, "shop_other", job, fmt.Sprintf(mount, "bank_idle", snapshot))
		w.WantRefusal(err, errdefs.IsPermissionDenied, "bank_idle", "")
	})
}

func TestATeamChoosesOnlyAmongItsOwnCopies(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.populate("shop")
		w.populate("bank")
		w.describe(1, featurelevel.Floor, nil)
		w.volumes[1] = append(w.volumes[1], &modelv1.NodeVolume{Name: "shop_old", Id: swarmtest.Num(90).Bytes()})
		both, err := w.ForTeams(w.Ctx(), []string{"shop", "bank"}, false)
		w.must(both, err)
		use := func(s any, name, source, node string) error {
			_, err := s.(controlv1.ControlServer).UseVolume(w.Ctx(), &controlv1.UseVolumeRequest{RequestId: swarmtest.NewRequestID(), Name: name, Copy: source, Node: node})
			return err
		}
		shop := w.as("shop")
		w.WantRefusal(use(shop, "shop_db", "bank_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to no team", "")
		w.WantRefusal(use(shop, "bank_data", "bank_data", "dev02"), errdefs.IsPermissionDenied, "belongs to no team", "")
		w.WantRefusal(use(shop, "db", "shop_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to no team", "")
		w.WantRefusal(use(both, "shop_db", "bank_idle", "dev02"), errdefs.IsPermissionDenied, "belongs to another team", "")
		w.WantRefusal(use(shop, "shop_db", "shop_old", "dev01"), errdefs.IsPermissionDenied, "does not satisfy", "")

		w.must(w.service(w.Server, "reader", `template {container {mounts {type: MOUNT_TYPE_VOLUME target: "/data" source: "shop_read"}}}`))
		w.Settle(nil)
		err = use(shop, "shop_read", "shop_idle", "dev02")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "a service outside of the team", "ask an admin")
		if strings.Contains(fmt.Sprint(err), "reader") {
			w.Errorf("the refusal names a service outside of the team: %v", err)
		}
		w.must(nil, use(shop, "shop_db", "shop_idle", "dev02"))
		w.WantRefusal(use(shop, "shop_data", "shop_data", "dev02"), errdefs.IsFailedPrecondition, "shop_web", "")
	})
}

// The command of a snapshot runs in another container. Admission needs a check for it as soon as a role breaks this rule.
func TestEachRoleThatCanSetTheCommandOfASnapshotMayExec(t *testing.T) {
	t.Parallel()
	for number := range modelv1.UserRole_name {
		if role := rpc.RoleInTeam(modelv1.UserRole(number)); rpc.Grants(role, rpcv1.Need_NEED_OPERATE) && !rpc.Grants(role, rpcv1.Need_NEED_EXEC) {
			t.Errorf("%v may change services, but not exec", role)
		}
	}
}
