package virtualtime

import (
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runOnDisk starts a driver and the exclusive service db with the cluster volume data. The controller and db begin on first,
// and can move to the others.
func (h *host) runOnDisk(failover bool, first *host, others ...*host) *diskArray {
	t := h.c.t
	t.Helper()
	array := &diskArray{t: t, mounts: map[string]bool{}}
	for _, each := range h.c.hosts {
		if array.serve(each); each != first {
			h.mustSetAvailability(each, modelv1.Availability_AVAILABILITY_PAUSE)
		}
	}
	ctx, stop := h.c.within(lease)
	defer stop()
	create := func(spec *modelv1.ServiceSpec, container *modelv1.ContainerSpec) {
		container.Image = "app:1"
		req := &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: &modelv1.TaskTemplate{Container: container}}
		if _, err := h.control().CreateService(ctx, req); err != nil {
			t.Fatal(err)
		}
	}
	create(&modelv1.ServiceSpec{Name: "disks", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}, &modelv1.ContainerSpec{CsiNode: diskDriver})
	create(replicated("disks-api", 1), &modelv1.ContainerSpec{CsiController: diskDriver})
	volume := &modelv1.ClusterVolumeSpec{Name: "data", Driver: diskDriver, Failover: failover}
	if _, err := h.control().CreateClusterVolume(ctx, &controlv1.CreateClusterVolumeRequest{RequestId: requestID(), Spec: volume}); err != nil {
		t.Fatal(err)
	}
	db := replicated("db", 1)
	db.Exclusive = true
	create(db, &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER, Source: "data", Target: "/data"}}})
	h.awaitDisk(lease, array, first)
	for _, other := range others {
		h.mustSetAvailability(other, modelv1.Availability_AVAILABILITY_ACTIVE)
	}
	h.c.until(lease, "all node plugins running", func() bool { return len(h.tasks("disks", isRunning)) == 1+len(others) })
	return array
}

func (h *host) mustSetAvailability(node *host, to modelv1.Availability) {
	h.c.t.Helper()
	if err := h.update(node, 0, to); err != nil {
		h.c.t.Fatal(err)
	}
}

// awaitDisk waits until db runs with the disk on a host.
func (h *host) awaitDisk(most time.Duration, array *diskArray, at *host) {
	h.c.t.Helper()
	defer func() {
		if h.c.t.Failed() {
			h.logState("db")
			h.c.t.Log(h.control().GetClusterVolume(h.c.t.Context(), &controlv1.GetClusterVolumeRequest{Ref: "data"}))
		}
	}()
	serves := func(v *taskView) bool { return isRunning(v) && on(at)(v) }
	took := h.c.until(most, "db running on "+at.name, func() bool { return array.isOn(at) && len(h.tasks("db", serves)) == 1 })
	h.c.t.Logf("db runs on %s after %v", at.name, took)
}

func (a *diskArray) isOn(h *host) (is bool) {
	a.locked(func() { is = a.attached == h.name && a.mounts[h.name] })
	return is
}

func (a *diskArray) wantCutOff(want int) {
	a.locked(func() {
		if a.cutOff != want {
			a.t.Errorf("the disk was detached %d times under a mount, want %d", a.cutOff, want)
		}
	})
}

func TestAVolumeFailsOverWithin30SecondsFromTheLeaderThatRanItsController(t *testing.T) {
	inQuickBubble(t, func(_ *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		array := ms[0].runOnDisk(true, ms[0], ms[1])
		c.net.isolate(ms[0].addr, true)
		c.throughout(exclusiveLease, "the disk on the lost host", func() bool { return array.isOn(ms[0]) })
		ms[2].awaitDisk(30*time.Second-exclusiveLease, array, ms[1])

		// The array checks that the host has no stale mount when it gets the disk again.
		c.net.isolate(ms[0].addr, false)
		c.until(time.Minute, "the host back", func() bool { return ms[2].state(ms[0]) == ready })
		ms[2].mustSetAvailability(ms[1], modelv1.Availability_AVAILABILITY_DRAIN)
		ms[2].awaitDisk(lease, array, ms[0])
		array.wantCutOff(1)
	})
}

func TestWithoutFailoverAVolumeAndItsLostNodeWaitForAnOperator(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		array := m.runOnDisk(false, ws[0], ws[1])
		ws[0].kill()
		c.throughout(2*time.Minute, "the disk on the lost host", func() bool { return array.isOn(ws[0]) })
		ctx, stop := c.within(time.Minute)
		defer stop()
		remove := &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: ws[0].name}
		if _, err := m.control().RemoveNode(ctx, remove); err == nil || !strings.Contains(err.Error(), "volume data") {
			t.Errorf("remove the node: %v, want a refusal that names the volume", err)
		}
		m.confirmOff(ws[0])
		m.awaitDisk(lease, array, ws[1])
		if _, err := m.control().RemoveNode(ctx, remove); err != nil {
			t.Errorf("remove the node after the detach: %v", err)
		}
	})
}

func TestAVolumeLeavesAHostThatShutsDownWithoutAnOperator(t *testing.T) {
	inBubble(t, func(_ *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		ws[0].slowStop(time.Millisecond) // the host is off before the leader has begun the detach
		array := m.runOnDisk(false, ws[0], ws[1])
		ws[0].powerOff()
		m.awaitDisk(lease, array, ws[1])
		array.wantCutOff(0)
	})
}

func TestAfterARestoreAVolumeIsNeverOnTwoHosts(t *testing.T) {
	for name, moved := range map[string]bool{"it has stayed": false, "it has moved since the backup": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(_ *testing.T, c *cluster) {
				m := c.managers(1, nil)[0]
				ws := c.workers(2, m)
				array := m.runOnDisk(true, ws[0], ws[1])
				data := m.mustBackup()
				if moved {
					m.mustSetAvailability(ws[0], modelv1.Availability_AVAILABILITY_DRAIN)
					m.awaitDisk(lease, array, ws[1])
				}
				m.kill()
				r := c.host("r1")
				array.serve(r)
				token := r.mustRestore(data, false).GetWorkerToken()
				r.mustSetAvailability(r, modelv1.Availability_AVAILABILITY_PAUSE)
				r.mustSetAvailability(ws[1], modelv1.Availability_AVAILABILITY_PAUSE)
				for _, w := range ws {
					w.mustJoinAgain(token, r)
				}
				r.confirmOff(m)
				c.until(lease, "the task of the backup ended", func() bool { return len(r.tasks("db", isRunning)) == 0 })
				r.awaitDisk(2*time.Minute, array, ws[0])
				array.wantCutOff(0)
			})
		})
	}
}

// confirmOff confirms that the only host for which the volume data waits is off.
func (h *host) confirmOff(lost *host) {
	h.c.t.Helper()
	h.c.until(time.Minute, "the detach accepted", func() bool {
		ctx, stop := h.c.within(lease)
		defer stop()
		resp, _ := h.control().DetachClusterVolume(ctx, &controlv1.DetachClusterVolumeRequest{RequestId: requestID(), Ref: "data", HostsOff: []string{lost.name}})
		return len(resp.GetHosts()) == 1
	})
}
