package released

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// targetLevels are the levels to which the stored swarms rise, one after the other: that of version 0.4, and today's.
var targetLevels = []uint32{6, version.FeatureLevel}

// TestARaisedSwarmKeepsItsObjectsAndTasks opens each swarm from its directory and from each of its backups, and raises its level. The
// leader then plans, and the stacks are deployed again from their files.
func TestARaisedSwarmKeepsItsObjectsAndTasks(t *testing.T) {
	eachSwarm(t, func(r release) {
		dir := r.unpack("dev01")
		r.Run("directory", func(t *testing.T) {
			release{t, r.dir}.checkRise(r.state(), func(t *testing.T) *manager { return replay(t, dir, math.MaxUint64) })
		})
		for _, name := range r.glob("state", "*.backup") {
			r.Run(name, func(t *testing.T) {
				r := release{t, r.dir}
				r.checkRise(r.openBackup(name).Store.Snapshot(), func(t *testing.T) *manager {
					statedir.Restore(t, dir, release{t, r.dir}.openBackup(name).Store)
					return replay(t, dir, math.MaxUint64)
				})
			})
		}
	})
}

// checkRise raises the manager that open returns, and compares its state with the stored one after each step. The planners run at
// the time of the stored state, because jobs, deadlines and certificates depend on the clock.
func (r release) checkRise(stored *store.Snapshot, open func(*testing.T) *manager) {
	r.Helper()
	raised := map[uint32][]byte{}
	synctest.Test(r.T, func(t *testing.T) {
		r := release{t, r.dir}
		time.Sleep(time.Until(stored.LogTime()))
		m := open(t)
		for _, level := range targetLevels {
			r.must(m.log.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}}))
			r.must(m.lead(t.Context()))
			r.checkKept(fmt.Sprintf("at level %d", level), stored, m.store.Snapshot())
			r.must(m.reportUpgradedAgents(stored, level))
			r.must(m.lead(t.Context()))
			r.checkKept(fmt.Sprintf("with agents of level %d", level), stored, m.store.Snapshot())
			raised[level] = r.encode(m.store.Snapshot())
		}
	})
	for level, state := range raised { // a socket does not work with the fake clock
		m := newManager()
		r.must(m.store.Restore(bytes.NewReader(state)))
		r.checkDeployments(level, m)
	}
}

// planningTime is longer than the delays after which the planners act on a state that does not change.
const planningTime = 10 * time.Minute

// lead runs the loops of a leader that change services, tasks and networks.
func (m *manager) lead(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, planningTime)
	defer stop()
	log := slog.New(slog.DiscardHandler)
	var loops errgroup.Group
	for _, step := range []func(context.Context, *store.DB) error{networks.Step, networks.StartAddressCheck, floating.Step, control.GrowNetworks} {
		loops.Go(func() error { return step(ctx, m.db) })
	}
	for _, step := range []func(context.Context, *store.DB, *slog.Logger) error{control.RotateSecrets, control.RotateConfigs} {
		loops.Go(func() error { return step(ctx, m.db, log) })
	}
	loops.Go(func() error { return reconcile.New(reconcile.Config{DB: m.db, Store: m.store, Log: log}).Run(ctx) })
	return loops.Wait()
}

// reportUpgradedAgents gives each node its stored status, and the description of an agent with a level.
func (m *manager) reportUpgradedAgents(stored *store.Snapshot, level uint32) error {
	var reports []*logv1.Operation
	for n := range stored.Nodes() {
		d := proto.CloneOf(n.GetDescription())
		d.FeatureLevel, d.History = level, m.store.Snapshot().Cluster().GetHistory()
		reports = append(reports, &logv1.Operation{Op: &logv1.Operation_NodeObservation{
			NodeObservation: &logv1.NodeObservation{Node: n.GetId(), Status: n.GetStatus(), Description: d},
		}})
	}
	return m.log.Do(reports...)
}

// checkKept checks that each object of the stored state is there with its settings, and that each running task is neither
// stopped nor has a successor.
func (r release) checkKept(when string, stored, now *store.Snapshot) {
	r.Helper()
	objects := r.settings(now)
	for object, want := range r.settings(stored) {
		if got := objects[object]; !proto.Equal(got, want) {
			r.Errorf("%s: %s is\n%s\nwant\n%s", when, object, prototext.Format(got), prototext.Format(want))
		}
	}
	running, isRestored := 0, !bytes.Equal(stored.Cluster().GetHistory(), now.Cluster().GetHistory())
	for was := range stored.Tasks() {
		runs := was.Desired == taskstate.Running && was.Observed == taskstate.Running
		if !runs || isRestored && endsWithRestore(stored, now, was) {
			continue
		}
		running++
		name := fmt.Sprintf("%s.%d", stored.Service(was.Service).GetSpec().GetName(), was.Slot)
		if task := now.Task(was.ID); task == nil || task.Desired != taskstate.Running {
			r.Errorf("%s: the running task %s is stopped: %+v", when, name, task)
		}
		if isRestored && was.Revision != stored.Service(was.Service).GetTarget() {
			continue // its update may prepare a successor
		}
		for task := range now.TasksBySlot(was.Service, was.Slot) {
			if stored.Task(task.ID) == nil && (was.Slot != 0 || task.Node == was.Node) {
				r.Errorf("%s: the running task %s has a successor: %+v", when, name, task)
			}
		}
	}
	if running == 0 {
		r.Error("the stored swarm has no running task")
	}
}

// endsWithRestore reports whether a restore has to replace a task. The lease of an exclusive task ends, and the other managers
// become workers.
func endsWithRestore(stored, restored *store.Snapshot, task *store.Task) bool {
	template := stored.Revision(task.Service, task.Revision).GetTemplate()
	needsManager := slices.Contains(template.GetPlacement().GetConstraints(), "node.role==manager")
	return stored.Service(task.Service).GetSpec().GetExclusive() || needsManager && restored.MemberByNode(task.Node) == nil
}

// settings returns what users have stored, by the kind and the id of each object. It leaves out what managers and agents observe
// or decide. It also leaves out what a restore changes: the roles of nodes, and the pause of uploads.
func (r release) settings(s *store.Snapshot) map[string]proto.Message {
	r.Helper()
	all := map[string]proto.Message{}
	for _, record := range records(r.T, r.encode(s)) {
		switch o := record.GetRecord().(type) {
		case *logv1.Record_Cluster:
			if backups := o.Cluster.GetSpec().GetBackup(); backups != nil {
				backups.UploadsPaused = false
			}
			all["cluster"], all["root CA"] = o.Cluster.GetSpec(), o.Cluster.GetRoot()
		case *logv1.Record_Node:
			o.Node.Spec.Role, o.Node.Spec.Witness = 0, false
			all[fmt.Sprintf("node %x", o.Node.GetId())] = o.Node.GetSpec()
		case *logv1.Record_Service:
			if job := o.Service.GetDeployedJob(); job != nil { // a deployment at level 7 moves these labels into the field
				if o.Service.Spec.Labels["skep.stack.schedule"] = "true"; job.GetFirstRun() > 0 {
					o.Service.Spec.Labels["skep.stack.run"] = fmt.Sprint(job.GetFirstRun())
				}
			}
			all["service "+o.Service.GetSpec().GetName()] = o.Service.GetSpec()
			all["target revision of "+o.Service.GetSpec().GetName()] = s.Revision(parseID(r, o.Service.GetId()), o.Service.GetTarget())
		case *logv1.Record_Revision:
			all[fmt.Sprintf("revision %d of %x", o.Revision.GetNumber(), o.Revision.GetService())] = o.Revision
		case *logv1.Record_Network:
			all[fmt.Sprintf("network %x", o.Network.GetId())] = o.Network.GetSpec()
		case *logv1.Record_Volume:
			all["volume "+o.Volume.GetName()] = &modelv1.Volume{Id: o.Volume.GetId(), Node: o.Volume.GetNode(), Labels: o.Volume.GetLabels(), Used: o.Volume.GetUsed()}
		case *logv1.Record_ClusterVolume:
			all[fmt.Sprintf("cluster volume %x", o.ClusterVolume.GetId())] = o.ClusterVolume.GetSpec()
			all[fmt.Sprintf("data of cluster volume %x", o.ClusterVolume.GetId())] = o.ClusterVolume.GetInfo()
		case *logv1.Record_File:
			if !o.File.GetRemoving() {
				all[fmt.Sprintf("secret or config %x", o.File.GetId())] = &modelv1.File{Spec: o.File.GetSpec(), Data: o.File.GetData(), Number: o.File.GetNumber()}
			}
		case *logv1.Record_User:
			all[fmt.Sprintf("user %x", o.User.GetId())] = o.User
		case *logv1.Record_Token:
			all[fmt.Sprintf("join token %x", o.Token.GetId())] = o.Token
		case *logv1.Record_Team:
			all[fmt.Sprintf("team %x", o.Team.GetId())] = o.Team
		case *logv1.Record_Issuer:
			all[fmt.Sprintf("issuer %x", o.Issuer.GetId())] = o.Issuer
		}
	}
	return all
}

// checkDeployments deploys each stack of the swarm from the files of its last deployment. As in version 0.4, that changes nothing.
func (r release) checkDeployments(level uint32, m *manager) {
	r.Helper()
	before := m.store.Snapshot()
	stacks := slices.DeleteFunc([]string{"shop", "wiki", "news"}, func(name string) bool { return before.ServiceByName(name+"_web") == nil })
	if len(stacks) == 0 {
		return // level 1 has no stacks
	}
	dir, s := r.TempDir(), r.serve(m)
	r.must(os.CopyFS(dir, os.DirFS(r.path("stack"))))
	if digest := before.ServiceByName("news_digest"); digest != nil { // the files get the values that the recorder has deployed and rotated
		news := strings.NewReplacer(
			`front: {file: "./${FRONT:-page.html}"`, `front: {file: "third.html"`, "${FRONT:-page.html}", "second.html",
			"${DISTANT:-@yearly}", digest.GetSpec().GetSchedule().GetCron(),
		).Replace(string(r.read("stack", "news.yml")))
		for name, content := range map[string]string{"news.yml": news, "second.html": "second\n", "third.html": "third\n"} {
			r.must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
		}
	}
	for _, name := range stacks {
		arguments := fmt.Sprintf("--prune --resolve-image changed -c %s.yml %s", filepath.Join(dir, name), name)
		if changes := s.ctl("stack diff " + arguments); changes != "" {
			r.Errorf("at level %d, stack %s differs from its files:\n%s", level, name, changes)
		}
		s.ctl("stack deploy --detach " + arguments)
	}
	when := fmt.Sprintf("after a deployment of %s at level %d", strings.Join(stacks, " and "), level)
	r.checkKept(when, before, m.store.Snapshot())
	if after := m.store.Snapshot(); level < featurelevel.Seventh {
		for d := range after.Deployments() {
			r.Errorf("%s: the state has a deployment of %s, which the previous release cannot read", when, d.GetStack())
		}
		for svc := range after.Services() {
			if svc.GetDeployedJob() != nil {
				r.Errorf("%s: %s has a field that the previous release drops", when, svc.GetSpec().GetName())
			}
		}
	}
	known := r.settings(before)
	for object := range r.settings(m.store.Snapshot()) {
		if known[object] == nil {
			r.Errorf("%s: %s is new", when, object)
		}
	}
}
