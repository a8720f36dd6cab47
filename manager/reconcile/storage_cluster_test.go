package reconcile

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	testDriver = "disks.example.org"
	// driverService runs both plugins of testDriver.
	driverService = 99
)

// A storageCluster is a test cluster with models of a storage system and of agents. It runs the rounds of the loop and the steps
// of package clustervolume one at a time, so that a test decides their order.
type storageCluster struct {
	*testCluster
	hosts   []*storageHost
	disks   []*modelDisk
	watcher *watcher
	// rng, if set, delays actions and loses answers.
	rng *rand.Rand
	// attachments counts the ids of attachments, and plans the services that rounds have planned.
	attachments, plans int
	// explain, if set, must have words for each wait.
	explain explainFunc
	// delayed has the number of steps for which each result of unfoundedDelays has lasted.
	delayed map[string]int
}

// A diskFault is the way in which the calls for a disk go wrong.
type diskFault int

const (
	noDiskFault diskFault = iota
	controllerFails
	controllerHangs
	nodePluginFails
)

// A modelDisk is a volume in a storage system that executes each call and stops no writer.
type modelDisk struct {
	id               id.ID
	name             string
	single, failover bool
	attached         map[string]bool // by the driver's id of the node
	fault            diskFault
	// call is the one that the leader has sent, or nil. executed is true if only its answer is outstanding.
	call     *clustervolume.Call
	executed bool
}

func newStorageCluster(t *testing.T, nodes int) *storageCluster {
	c := &storageCluster{testCluster: newTestCluster(t)}
	c.beginHistory()
	for n := range nodes {
		c.node(n, nil)
		c.hosts = append(c.hosts, newStorageHost(c, n))
	}
	c.watcher = newWatcher(c.store)
	c.createFrom(driverService, 0, driverTemplate(), makeGlobal)
	c.rest()
	return c
}

func driverTemplate() *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{CsiNode: testDriver, CsiController: testDriver}}
}

func mounting(volumes ...string) *modelv1.TaskTemplate {
	spec := &modelv1.ContainerSpec{}
	for _, name := range volumes {
		spec.Mounts = append(spec.Mounts, &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER, Source: name})
	}
	return &modelv1.TaskTemplate{Container: spec}
}

func withConstraint(t *modelv1.TaskTemplate, constraint string) *modelv1.TaskTemplate {
	t.Placement = constrained(constraint).GetPlacement()
	return t
}

func makeExclusive(s *modelv1.Service)      { s.Spec.Exclusive = true }
func withFailover(v *modelv1.ClusterVolume) { v.Spec.Failover = true }
func forManyNodes(v *modelv1.ClusterVolume) {
	v.Spec.Access = &modelv1.VolumeAccess{Scope: modelv1.VolumeAccess_SCOPE_MULTI}
}

func (c *storageCluster) createFrom(n int, replicas uint64, template *modelv1.TaskTemplate, options ...func(*modelv1.Service)) {
	c.create(n, replicas, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		proto.Merge(t, template)
		for _, option := range options {
			option(s)
		}
	})
}

func (c *storageCluster) createVolume(name string, options ...func(*modelv1.ClusterVolume)) *modelDisk {
	v := &modelv1.ClusterVolume{Id: idN(7, len(c.disks)).Bytes(), Spec: &modelv1.ClusterVolumeSpec{Name: name, Driver: testDriver}}
	for _, option := range options {
		option(v)
	}
	d := &modelDisk{id: id.Of(v.GetId()), name: name, single: isSingle(v), failover: v.GetSpec().GetFailover(), attached: make(map[string]bool)}
	c.disks = append(c.disks, d)
	c.putVolume(v)
	return d
}

func (c *storageCluster) putVolume(v *modelv1.ClusterVolume) {
	c.write(&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: v}})
}

func (c *storageCluster) record(d *modelDisk) *modelv1.ClusterVolume {
	return c.store.Snapshot().ClusterVolume(d.id)
}

func (c *storageCluster) disk(x id.ID) *modelDisk   { return c.disks[x[15]] }
func (c *storageCluster) host(x id.ID) *storageHost { return c.hosts[x[15]] }

func (c *storageCluster) beginHistory() {
	cluster := proto.CloneOf(c.store.Snapshot().Cluster())
	cluster.History = fmt.Append(nil, c.index)
	c.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
}

// changeLeader loses the answers to all calls.
func (c *storageCluster) changeLeader() {
	c.watcher.close()
	c.watcher = newWatcher(c.store)
	for _, d := range c.disks {
		d.call, d.executed = nil, false
	}
}

// confirmHostsOff does what "ctl volume detach" does, for the hosts that are off.
func (c *storageCluster) confirmHostsOff(d *modelDisk) {
	v := proto.CloneOf(c.record(d))
	mayRun := func(node id.ID) bool { return !c.host(node).off }
	for _, w := range clustervolume.Waits(c.store.Snapshot(), c.record(d)) {
		if w.Cause == clustervolume.LostNode && !mayRun(w.Node) {
			a := volumespec.AttachmentTo(v, w.Node[:])
			a.HostOff, a.State = true, volumespec.Detaching
		}
		if w.Cause == clustervolume.Unverified && !slices.ContainsFunc(w.Silent, mayRun) {
			v.SilentHostsOff = true
			if a := soleAttachment(v); slices.Contains(w.Silent, id.Of(a.GetNode())) {
				a.HostOff, a.State = true, volumespec.Detaching
			}
		}
	}
	c.putVolume(v)
}

func (c *storageCluster) delays() bool { return c.rng != nil && c.rng.IntN(4) == 0 }

// step lets the loop, each volume and each host act once. The others act between the plan of the loop and its commit.
func (c *storageCluster) step() {
	l := New(Config{DB: c.db, Store: c.store, Log: slog.New(slog.DiscardHandler)})
	r := newRound(l.Config, c.watcher.update(), c.watcher)
	c.plans += r.services(c.watcher)
	for _, d := range c.disks {
		if !c.delays() {
			c.stepVolume(d)
		}
	}
	for _, h := range c.hosts {
		h.step()
	}
	if _, err := l.commit(c.t.Context(), c.watcher, r); err != nil {
		c.t.Fatal(err)
	}
	time.Sleep(time.Millisecond)
	c.checkStep()
}

// rest steps without delays until nothing happens any more, also after the delay of a restart or an update.
func (c *storageCluster) rest() {
	c.t.Helper()
	rng := c.rng
	c.rng = nil
	for steps, quiet := 0, 0; quiet < 6; steps++ {
		if steps > 1000 {
			c.fail("the cluster does not come to rest")
		}
		before := c.index
		c.step()
		if quiet++; c.index != before {
			quiet = 0
		}
		if quiet == 4 {
			time.Sleep(10 * time.Second)
		}
	}
	c.checkRest()
	c.rng = rng
}

func (c *storageCluster) newAttachmentID() id.ID {
	c.attachments++
	return idN(8, c.attachments)
}

func (c *storageCluster) transact(change func(*store.Tx) error) {
	if _, err := c.db.Update(c.t.Context(), nil, change); err != nil && c.rng == nil {
		c.fail("write a volume: %v", err)
	}
}

// stepVolume is the worker of a volume. The sending of a call, its effect and its answer are separate steps.
func (c *storageCluster) stepVolume(d *modelDisk) {
	snap := c.store.Snapshot()
	switch next := clustervolume.Next(snap, c.record(d), id.New); {
	case d.executed:
		result := clustervolume.Result{Handle: d.name, Topology: c.record(d).GetSpec().GetRequiredTopology()}
		c.transact(func(tx *store.Tx) error { // the worker also clears the fault of a call that has succeeded
			return errors.Join(clustervolume.Record(tx, *d.call, result), clustervolume.RecordFault(tx, d.id, ""))
		})
		d.call, d.executed = nil, false
	case next.Writes():
		c.transact(func(tx *store.Tx) error { return clustervolume.Advance(tx, d.id, c.newAttachmentID) })
		c.checkNewAttachments(snap, d)
	case d.call != nil && (d.fault == controllerFails || d.fault == controllerHangs):
		if len(next.Calls) > 0 {
			c.transact(func(tx *store.Tx) error { return clustervolume.RecordFault(tx, d.id, "the pool is offline") })
		}
		if d.fault == controllerFails {
			d.call = nil
		}
	case d.call != nil:
		c.execute(d)
	case len(next.Calls) > 0 && len(clustervolume.Controllers(snap, testDriver)) > 0:
		d.call = &next.Calls[0]
	}
}

func (c *storageCluster) execute(d *modelDisk) {
	d.executed = true
	for _, h := range c.hosts {
		name := h.plugin.GetNodeId()
		if name != d.call.Attachment.GetDriverNodeId() && !slices.Contains(d.call.DriverNodeIDs, name) {
			continue
		}
		attaches := d.call.Action == clustervolume.Publish
		if attaches != d.attached[name] {
			c.checkNoMount(h, d)
		}
		if delete(d.attached, name); attaches {
			d.attached[name] = true
		}
	}
}
