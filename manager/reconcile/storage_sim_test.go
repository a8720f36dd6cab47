package reconcile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAMountFromBeforeAMoveDoesNotVerifyARestoredAttachment(t *testing.T) {
	t.Parallel()
	for _, failover := range []bool{true, false} {
		t.Run(fmt.Sprint("failover ", failover), func(t *testing.T) {
			runStorage(t, func(c *storageCluster) {
				s, old := &storageSim{storageCluster: c}, c.hosts[0]
				d := c.createVolume("data")
				c.createFrom(0, 1, mounting("data"), func(svc *modelv1.Service) { svc.Spec.Exclusive = failover })
				c.wantOn(0, 0)
				s.takeBackup()
				v := proto.CloneOf(c.record(d))
				v.Spec.Failover, d.failover = failover, failover
				c.putVolume(v)
				old.lose()
				old.endLease()
				if !failover {
					old.switchOff()
					c.confirmHostsOff(d)
				}
				c.wantOn(0, 1)
				s.restoreBackup()
				old.connect()
				s.endFormerLeases()
				c.wantOn(0, 0)
			})
		})
	}
}

func TestAnUnusedAttachmentWaitsForAMountThatARestoreHasLost(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		s, d := &storageSim{storageCluster: c}, c.createVolume("files", forManyNodes)
		s.takeBackup()
		c.createFrom(0, 1, mounting("files"))
		c.wantOn(0, 0)
		d.fault = nodePluginFails
		s.restoreBackup()
		c.createFrom(0, 1, mounting("files"))
		c.wantOn(0)
		c.removeService(0)
		if c.rest(); len(c.record(d).GetAttachments()) != 1 {
			c.fail("the attachment has ended before the mount")
		}
	})
}

// storageServices are the services of a storageSim, by number.
var storageServices = []struct {
	volumes  []string
	replicas int
	options  []func(*modelv1.Service)
}{
	{[]string{"db"}, 1, []func(*modelv1.Service){makeExclusive}},
	{[]string{"a", "b"}, 1, nil},
	{[]string{"b"}, 1, []func(*modelv1.Service){withoutPreparation}},
	{[]string{"c", "a"}, 1, nil},
	{[]string{"part-{{.Task.Slot}}"}, 2, nil},
	{[]string{"files"}, 3, nil},
	{[]string{"files"}, storageNodes, []func(*modelv1.Service){makeGlobal}},
}

const storageNodes = 4

func withoutPreparation(s *modelv1.Service) { s.Spec.Update.NoPrepare = true }

type storageSim struct {
	*storageCluster
	// backup is nil in a simulation without restores.
	backup []byte
}

// An explainFunc returns the answer of "ctl explain". The package of that command imports this one.
type explainFunc = func(db *store.DB, ref string) []*controlv1.Finding

// SimulateStorage runs one simulation.
func SimulateStorage(t *testing.T, seed uint64, explain explainFunc) {
	s := &storageSim{storageCluster: newStorageCluster(t, storageNodes)}
	s.explain = explain
	s.createVolume("db", withFailover)
	s.createVolume("files", forManyNodes)
	for _, name := range []string{"a", "b", "c", "part-1", "part-2"} {
		s.createVolume(name)
	}
	for n := range storageServices {
		s.deploy(n)
	}
	s.rng, s.before = rand.New(rand.NewPCG(seed, 0)), s.disturbProposal
	if seed%2 == 1 {
		s.takeBackup()
	}
	for range 80 {
		s.change()
		for range s.rng.IntN(8) {
			s.step()
		}
		if seed%8 < 2 || s.rng.IntN(10) == 0 {
			s.rest()
		}
	}
	s.checkRecovery()
	s.checkRemoval()
}

func (s *storageSim) disturbProposal() error {
	if s.rng == nil || s.rng.IntN(8) > 0 {
		return nil
	}
	return []error{errRefused, errResponseLost}[s.rng.IntN(2)]
}

// deploy creates a service, or gives it its first settings again.
func (s *storageSim) deploy(n int) {
	spec := storageServices[n]
	if s.store.Snapshot().Service(serviceID(n)) == nil {
		s.createFrom(n, uint64(spec.replicas), mounting(spec.volumes...), spec.options...)
		return
	}
	s.scale(n, uint64(spec.replicas))
	s.edit(n, mounting(spec.volumes...), nil)
}

func (s *storageSim) change() {
	switch d := s.disks[s.rng.IntN(len(s.disks))]; s.rng.IntN(16) {
	case 0:
		s.changeLeader()
	case 1:
		for _, other := range s.disks {
			other.fault = noDiskFault
		}
		d.fault = diskFault(s.rng.IntN(4))
	case 2:
		for _, d := range s.disks {
			s.confirmHostsOff(d)
		}
	case 3:
		time.Sleep(time.Duration(s.rng.IntN(90)) * time.Second)
	case 4, 5:
		s.changeHistory()
	case 6, 7, 8:
		s.changeService(s.rng.IntN(len(storageServices)))
	default:
		s.changeHost(s.hosts[s.rng.IntN(storageNodes)], d)
	}
}

func (s *storageSim) changeHost(h *storageHost, d *modelDisk) {
	switch draw := s.rng.IntN(12); {
	case h.cutOff && draw < 7:
		h.connect()
	case h.cutOff, draw == 0:
		h.lose()
		h.endLease()
	case draw == 1:
		h.disconnect(modelv1.NodeState_NODE_STATE_UNKNOWN)
	case draw == 2:
		h.lose()
	case draw == 3:
		h.switchOff()
		h.lose()
	case draw == 4: // a reboot within the lease
		h.switchOff()
		h.connect()
	case draw == 5:
		h.kill(d.usedBy)
	case draw == 6:
		h.kill(isPlugin)
	case !nodeFactsOf(s.store.Snapshot().Node(nodeID(h.n))).inService():
		s.setAvailability(h.n, modelv1.Availability_AVAILABILITY_ACTIVE)
	case draw == 7:
		s.setAvailability(h.n, modelv1.Availability_AVAILABILITY_PAUSE)
	default:
		s.drainFor(h.n, time.Duration(s.rng.IntN(3))*time.Minute)
	}
}

func (s *storageSim) changeService(n int) {
	svc, template := s.store.Snapshot().Service(serviceID(n)), mounting(storageServices[n].volumes...)
	switch draw := s.rng.IntN(8); {
	case svc.GetRemoving():
	case svc == nil, draw < 3:
		s.deploy(n)
	case draw == 3:
		template.Container.Image = mistypedImage
		s.edit(n, template, nil)
		for range 12 {
			s.step()
		}
		s.deploy(n) // a slot can restart with that image, and the cluster would never rest
	case draw == 4:
		s.edit(n, withConstraint(template, fmt.Sprintf("node.hostname!=dev%02d", s.rng.IntN(storageNodes))), nil)
	case draw == 5:
		s.scale(n, uint64(s.rng.IntN(storageServices[n].replicas+1)))
	case draw == 6:
		s.edit(driverService, driverTemplate(), nil)
	default:
		s.removeService(n)
	}
}

func (c *storageCluster) removeService(n int) {
	c.edit(n, nil, func(svc *modelv1.Service) { svc.Removing = true })
}

func (s *storageSim) changeHistory() {
	switch {
	case s.backup == nil:
	case s.store.Snapshot().Cluster().GetFormerLeases():
		s.endFormerLeases()
	case s.rng.IntN(2) == 0:
		s.takeBackup()
	default:
		s.restoreBackup()
	}
}

func (s *storageSim) takeBackup() {
	var b bytes.Buffer
	if err := s.store.Snapshot().Encode(&b); err != nil {
		s.t.Fatal(err)
	}
	s.backup = b.Bytes()
}

func (s *storageSim) restoreBackup() {
	if err := s.store.Restore(bytes.NewReader(s.backup)); err != nil {
		s.t.Fatal(err)
	}
	s.beginHistory()
	s.changeLeader()
	for _, h := range s.hosts {
		if h.cutOff || s.delays() {
			h.disconnect(modelv1.NodeState_NODE_STATE_UNKNOWN)
		} else {
			h.connect()
		}
	}
}

func (s *storageSim) endFormerLeases() {
	if cluster := s.store.Snapshot().Cluster(); cluster.GetFormerLeases() {
		for _, h := range s.hosts {
			h.expireLease()
		}
		s.endLeases(&logv1.LeaseEnded{ClusterVersion: cluster.GetMeta().GetVersion()})
	}
}

// checkRecovery repairs the hosts, and then the volumes. All services without a faulty volume must run each time.
func (s *storageSim) checkRecovery() {
	s.endFormerLeases()
	for _, h := range s.hosts {
		h.connect()
		s.setAvailability(h.n, modelv1.Availability_AVAILABILITY_ACTIVE)
	}
	s.rest()
	for range 2 {
		for n := range storageServices {
			s.deploy(n)
		}
		s.rest()
		for n, spec := range storageServices {
			if got := len(s.tasks(n, running)); got != spec.replicas && !s.hasFaultyVolume(n) {
				s.fail("property 3: service %d has no faulty volume, and %d of %d tasks run", n, got, spec.replicas)
			}
		}
		for _, d := range s.disks {
			d.fault = noDiskFault
		}
	}
}

func (s *storageSim) hasFaultyVolume(n int) bool {
	sp := NewPreview(s.store.Snapshot()).round.plannerOf(serviceID(n))
	names := append(sp.clusterVolumeNames(sp.service.GetTarget(), 1), sp.clusterVolumeNames(sp.service.GetTarget(), 2)...)
	return slices.ContainsFunc(s.disks, func(d *modelDisk) bool { return d.fault != noDiskFault && slices.Contains(names, d.name) })
}

func (s *storageSim) checkRemoval() {
	for n := range storageServices {
		s.removeService(n)
	}
	s.rest()
	for _, d := range s.disks {
		mounted := slices.ContainsFunc(s.hosts, func(h *storageHost) bool { return h.mounts[d.id] != nil })
		// A restore loses the later attachments of a volume for many nodes. They keep it from no other node.
		attached := len(d.attached) > 0 && (d.single || s.backup == nil)
		if mounted || attached || len(s.record(d).GetAttachments()) > 0 {
			s.fail("property 2: volume %s is attached or mounted after the removal of its services", d.name)
		}
	}
}
