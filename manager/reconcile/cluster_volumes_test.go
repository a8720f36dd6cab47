package reconcile

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runStorage runs test with three hosts that run the driver.
func runStorage(t *testing.T, test func(*storageCluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(newStorageCluster(t, 3)) })
}

// startDatabase runs the exclusive service 0 with the volume "data" on host 0.
func (c *storageCluster) startDatabase(options ...func(*modelv1.ClusterVolume)) *modelDisk {
	c.t.Helper()
	d := c.createVolume("data", options...)
	c.createFrom(0, 1, mounting("data"), makeExclusive)
	c.wantOn(0, 0)
	return d
}

// wantOn lets the cluster come to rest, and compares the hosts on which the service runs.
func (c *storageCluster) wantOn(service int, want ...int) {
	c.t.Helper()
	c.rest()
	var got []int
	for _, t := range c.tasks(service, running) {
		got = append(got, c.host(t.Node).n)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		c.fail("service %d runs on the hosts %v, want %v", service, got, want)
	}
}

func (c *storageCluster) wantReason(service int, want string) {
	c.t.Helper()
	c.rest()
	if len(c.tasks(service, func(t *store.Task) bool { return wanted(t) && t.Node.IsZero() && strings.Contains(t.Reason, want) })) == 0 {
		c.fail("no task of service %d waits with the reason %q", service, want)
	}
}

func TestATaskWaitsUntilItsClusterVolumeIsCreated(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.createFrom(0, 1, mounting("data"))
		c.wantReason(0, "volume data does not exist")
		d := c.createVolume("data")
		d.fault = controllerHangs
		c.wantReason(0, "volume data has not been created by its driver yet")
		d.fault = noDiskFault
		c.wantOn(0, 0)
	})
}

func TestATaskNeedsAWorkingPluginInTheTopologyOfItsVolume(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		east := map[string]string{"zone": "east"}
		c.hosts[2].plugin.Topology, c.hosts[2].plugin.Fault = east, "no socket"
		c.createVolume("data", func(v *modelv1.ClusterVolume) { v.Spec.RequiredTopology = []*modelv1.Topology{{Segments: east}} })
		c.createFrom(0, 1, mounting("data"))
		c.wantReason(0, "1 has no working node plugin of driver "+testDriver+", 2 have a topology that does not reach volume data")
		c.hosts[2].plugin.Fault = ""
		c.wantOn(0, 2)
	})
}

func TestTheReportsOfAnExcludedNodeAttractNoVolumeAndNoPlugin(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.createVolume("data")
		c.edit(driverService, withConstraint(driverTemplate(), "node.hostname!=dev00"), nil)
		c.wantOn(driverService, 1, 2)
		c.hosts[0].off = true // the test reports for it
		c.describe(0, func(n *modelv1.NodeDescription) {
			n.CsiNodes[0].Fault, n.ClusterVolumes = "", []*modelv1.ClusterVolumeReport{{Volume: d.id.Bytes(), Mounted: true}}
		})
		c.createFrom(0, 1, mounting("data"))
		c.wantOn(0, 1)
		c.wantTasks(0, "of the driver on the node", c.tasks(driverService, onNode(0, wanted)))
	})
}

func TestTheLimitOfADriverCountsHeldTasks(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase()
		c.createVolume("part-1")
		c.createVolume("part-2")
		for _, h := range c.hosts {
			h.plugin.MaxVolumes = 1
		}
		c.hosts[1].stuck = true
		c.edit(0, withConstraint(mounting("data"), "node.hostname==dev01"), nil)
		c.wantOn(0, 0)
		c.createFrom(1, 2, mounting("part-{{.Task.Slot}}"))
		c.wantReason(1, "3 would exceed the limit of 1 for volumes of driver")
		c.hosts[1].stuck = false
		c.wantOn(1, 0, 2)
	})
}

func TestUpdatesCanariesAndRestartsKeepTheAttachment(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase()
		c.createFrom(1, 3, constrained("node.hostname==dev00")) // the spread would prefer another node
		mistyped := mounting("data")
		mistyped.Container.Image = mistypedImage
		for i, change := range []func(){
			func() { c.edit(0, mistyped, nil) },
			func() { c.edit(0, mounting("data"), nil) },
			func() { c.hosts[0].kill(func(modelContainer) bool { return true }) },
			func() { c.tryTemplate(mounting("data"), 1) },
		} {
			change()
			if c.wantOn(0, 0); c.attachments != 1 {
				c.fail("%d attachments after change %d, want 1", c.attachments, i)
			}
		}
		c.wantTasks(1, "of the last revision", c.tasks(0, runsRevision(4)))
	})
}

func TestJobsGetTheNodeOfASingleVolume(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.startDatabase()
		job := func(s *modelv1.Service) {
			s.Spec.Mode, s.Target = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}, 1
			orchestrate.StartRun(s, 0, time.Now().UnixNano())
		}
		c.createFrom(1, 0, mounting("data"), job)
		c.createFrom(2, 0, mounting("data"), job, func(s *modelv1.Service) { s.OneOff = &modelv1.OneOff{DeadlineAt: time.Now().Add(time.Hour).UnixNano()} })
		for _, n := range []int{1, 2} {
			c.wantOn(n, 0)
			c.wantTasks(1, "with the volume", c.tasks(n, func(t *store.Task) bool { return slices.Contains(t.ClusterVolumes, d.id) }))
		}
	})
}

func TestATaskWithAPinnedAndAClusterVolumeNeedsBothOnOneNode(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase()
		c.createPinned(1, 1, "logs")
		c.wantOn(1, 1)
		both := pinnedTemplate(0, "logs")
		both.Container.Mounts = append(both.Container.Mounts, mounting("data").GetContainer().GetMounts()...)
		c.createFrom(2, 1, both)
		c.wantReason(2, "volume data is in use by service svc0 on dev00, which has no volume logs")
		c.scale(0, 0)
		c.wantOn(2, 1)
		c.wantTasks(1, "with both volumes", c.tasks(2, func(t *store.Task) bool { return len(t.Volumes) == 1 && len(t.ClusterVolumes) == 1 }))
	})
}

func TestServicesThatShareVolumesLeaveADrainedNodeTogether(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase()
		c.createVolume("logs")
		c.createFrom(1, 1, mounting("logs"))
		c.createFrom(2, 1, withConstraint(mounting("logs", "data"), "node.hostname!=dev01"))
		c.wantOn(2, 0)
		c.drainForEver(0)
		for n := range 3 {
			c.wantOn(n, 2)
		}
		c.wantOn(driverService, 1, 2)
	})
}

func TestATaskWithoutAnotherNodeReleasesASharedVolumeInADrain(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase()
		c.createFrom(1, 1, withConstraint(mounting("data"), "node.hostname==dev00"))
		c.wantOn(1, 0)
		c.drainForEver(0)
		c.wantOn(0, 1)
		c.wantReason(1, "volume data is in use by service svc0 on dev01, which does not satisfy")
	})
}

func TestAWaitingTaskReturnsToItsVolumeWhenADrainIsTakenBack(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.createVolume("data")
		c.createFrom(0, 1, withConstraint(mounting("data"), "node.hostname==dev00"))
		c.wantOn(0, 0)
		c.drainForEver(0)
		c.createFrom(1, 1, mounting("data"))
		c.wantOn(0, 0)
		c.wantTasks(1, "waiting on another node", c.tasks(1, onNode(1, wanted)))
		c.setAvailability(0, modelv1.Availability_AVAILABILITY_ACTIVE)
		c.wantOn(1, 0)
	})
}

func TestAFailoverPlacesTheNextTaskInTheRoundAfterTheEndOfTheLease(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase(withFailover)
		c.hosts[0].lose()
		c.wantOn(0)
		c.hosts[0].endLease()
		c.step()
		c.wantTasks(1, "placed", c.tasks(0, isPlaced))
		c.wantOn(0, 1)
	})
}

func TestWithoutFailoverATaskWaitsUntilTheLostHostIsOff(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.startDatabase()
		c.hosts[0].lose()
		c.hosts[0].endLease()
		c.wantReason(0, "volume data is attached to dev00, which is down")
		c.hosts[0].switchOff()
		c.confirmHostsOff(d)
		c.wantOn(0, 1)
	})
}

func TestANewServiceWaitsForTheTaskOfARemovedOneOnAReturnedNode(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.createVolume("data")
		c.createFrom(0, 1, mounting("data"))
		c.wantOn(0, 0)
		c.hosts[0].lose()
		c.removeService(0)
		c.createFrom(1, 1, mounting("data"))
		c.rest()
		c.hosts[0].stuck = true
		c.hosts[0].connect()
		c.wantReason(1, "volume data is still in use by task")
		c.hosts[0].stuck = false
		c.wantOn(1, 0)
	})
}

func TestAStuckTaskWithASingleVolumeStaysUntilItsProgramEnds(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.createVolume("data")
		c.createFrom(0, 1, mounting("data"))
		c.wantOn(0, 0)
		task := c.tasks(0, running)[0].ID.Bytes()
		c.hosts[0].stuck = true
		c.setUnresponsive(0, &modelv1.UnresponsiveTask{Task: task, Cause: sickness.Shim, Stuck: true})
		c.rest()
		c.wantTasks(1, "in the slot", c.tasks(0, anyTask))
		c.setUnresponsive(0, &modelv1.UnresponsiveTask{Task: task, Cause: sickness.Shim, Stuck: true, ProgramEnded: true})
		c.wantOn(0)
		c.hosts[0].kill(d.usedBy)
		c.wantOn(0, 1)
	})
}

func TestBalanceMovesOnlyTasksWhoseClusterVolumesStay(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.hosts[1].plugin.Fault, c.hosts[2].plugin.Fault = "no socket", "no socket"
		c.startDatabase()
		c.createVolume("files", forManyNodes)
		c.createFrom(1, 2, mounting("files"))
		c.wantOn(1, 0, 0)
		c.hosts[2].plugin.Fault = ""
		c.rest()
		if _, skipped := NewPreview(c.store.Snapshot()).Balance([]id.ID{serviceID(0)}); !strings.Contains(skipped[serviceID(0)], "cluster volume") {
			c.fail("skipped %v, want the database because of its volume", skipped)
		}
		c.balance(1)
		c.wantOn(1, 0, 2)
	})
}

func TestThePreviewOfALossDependsOnFailover(t *testing.T) {
	t.Parallel()
	for failover, want := range map[bool]Loss{
		true:  {Service: serviceID(0), Running: 1, Lost: 1, OnlyPerNodeLimit: true},
		false: {Service: serviceID(0), Running: 1, Lost: 1, Waiting: 1, Reason: "volume data is attached to dev00, which is down"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newStorageCluster(t, 2)
			c.startDatabase(func(v *modelv1.ClusterVolume) { v.Spec.Failover = failover })
			if got, err := PreviewLoss(c.store.Snapshot(), nodeID(0)); err != nil || !slices.Contains(got, want) {
				t.Errorf("failover %t: got %+v, %v; want %+v", failover, got, err, want)
			}
		})
	}
}

func TestThePreviewOfADrainMovesATaskToANodeWithItsPlugin(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.hosts[1].plugin.Fault = "no socket"
		c.startDatabase()
		c.drainForEver(0)
		if steps := NewPreview(c.store.Snapshot()).Steps(serviceID(0)); len(steps) != 1 || steps[0].Node != nodeID(2) {
			c.fail("steps %+v, want one to host 2", steps)
		}
	})
}

func TestReportsAboutVolumesMakeNoRunningServiceDirty(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.startDatabase()
		c.plans, d.fault, c.hosts[1].plugin.MaxVolumes = 0, nodePluginFails, 5
		c.createVolume("other")
		if c.rest(); c.plans != 0 {
			c.fail("%d plans, want none", c.plans)
		}
	})
}

func TestANodePluginOutlastsTheLossOfItsNode(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.hosts[0].lose()
		c.rest()
		c.hosts[0].connect()
		c.wantOn(driverService, 0, 1, 2)
		c.wantTasks(3, "ever created", c.tasks(driverService, anyTask))
	})
}

func TestADrainedNodeKeepsItsPluginUntilItsAttachmentsHaveEnded(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		d := c.startDatabase()
		d.fault = nodePluginFails
		c.drainFor(0, 0)
		c.wantOn(driverService, 0, 1, 2)
		d.fault = noDiskFault
		c.wantOn(driverService, 1, 2)
		c.wantOn(0, 1)
	})
}

func TestADrainedNodeGetsAPluginToRemoveAMountAfterAReboot(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.startDatabase(withFailover)
		h := c.hosts[0]
		h.switchOff()
		h.lose()
		h.endLease()
		c.drainFor(0, 0)
		c.wantOn(0, 1)
		h.connect()
		if c.wantOn(driverService, 1, 2); len(h.mounts) > 0 {
			c.fail("the host still has the record of its mount")
		}
	})
}
