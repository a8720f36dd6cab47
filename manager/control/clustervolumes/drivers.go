package clustervolumes

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A role is one of the two plugins of a CSI driver.
type role struct {
	name string
	// flags are those of "ctl service create" before the name of the driver.
	flags  string
	driver func(*modelv1.ContainerSpec) string
	// service returns the service whose target revision has the role for a driver, or nil.
	service func(*store.Snapshot, string) *modelv1.Service
}

var (
	nodeRole       = role{"node plugin", "--mode global --csi-node", (*modelv1.ContainerSpec).GetCsiNode, clustervolume.NodeService}
	controllerRole = role{"controller", "--csi-controller", (*modelv1.ContainerSpec).GetCsiController, clustervolume.ControllerService}
)

// DriverOf returns the CSI driver that the containers of t run, or "".
func DriverOf(t *modelv1.TaskTemplate) string {
	return cmp.Or(t.GetContainer().GetCsiNode(), t.GetContainer().GetCsiController())
}

func (r role) createCommand(driver string) string {
	return fmt.Sprintf("ctl service create --name NAME %s %s IMAGE [ARG...]", r.flags, driver)
}

// services returns the service with this role for each driver, also one that an update is taking it from.
func (r role) services(snap *store.Snapshot) map[string]*modelv1.Service {
	all := make(map[string]*modelv1.Service)
	for svc := range snap.Services() {
		for _, t := range liveTemplates(snap, svc) {
			all[r.driver(t.GetContainer())] = svc
		}
	}
	delete(all, "")
	return all
}

// ofTarget returns the driver for which the target revision of a service has this role, or "". svc may be nil.
func (r role) ofTarget(snap *store.Snapshot, svc *modelv1.Service) string {
	return r.driver(snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer())
}

// checkRoles checks the roles that a service gives up and takes. old is nil for a new service, and svc for a removed one.
func checkRoles(snap *store.Snapshot, old, svc *modelv1.Service) error {
	for _, r := range []role{nodeRole, controllerRole} {
		before, after := r.ofTarget(snap, old), r.ofTarget(snap, svc)
		if before == after {
			continue
		}
		if err := cmp.Or(r.checkIdle(snap, before), r.checkFree(snap, svc, after)); err != nil {
			return err
		}
	}
	return nil
}

// checkIdle returns an error while a driver has an attachment, because only the driver can end it.
func (r role) checkIdle(snap *store.Snapshot, driver string) error {
	for v := range snap.ClusterVolumes() {
		if name := v.GetSpec().GetName(); v.GetSpec().GetDriver() == driver && len(v.GetAttachments()) > 0 {
			return refuse("free the volume first; to see how: "+inspectCommand(name),
				"it runs the %s of driver %s, whose volume %s is attached to %s", r.name, driver, name, display.NodeNameOf(snap, id.Of(v.GetAttachments()[0].GetNode())))
		}
	}
	return nil
}

func (r role) checkFree(snap *store.Snapshot, svc *modelv1.Service, driver string) error {
	if driver == "" {
		return nil
	}
	if other := r.services(snap)[driver]; other != nil && !bytes.Equal(other.GetId(), svc.GetId()) {
		name := other.GetSpec().GetName()
		return refuse("change that service instead: ctl service update "+name, "service %s already runs the %s of driver %s", name, r.name, driver)
	}
	drivers := nodeRole.services(snap)
	if maps.Copy(drivers, controllerRole.services(snap)); drivers[driver] == nil && len(drivers) >= volumespec.MaxDrivers {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has %d CSI drivers, which is the limit", volumespec.MaxDrivers),
			`remove the services of one; "ctl swarm check" lists them`)
	}
	return nil
}

// CheckServiceRemoval returns an error if a service runs a driver that has attachments.
func CheckServiceRemoval(snap *store.Snapshot, svc *modelv1.Service) error {
	if err := checkRoles(snap, svc, nil); err != nil {
		return fmt.Errorf("remove service %s: %w", svc.GetSpec().GetName(), err)
	}
	return nil
}
