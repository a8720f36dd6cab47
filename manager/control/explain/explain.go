// Package explain answers why a service, task or node is not as it should be: with causes, their evidence, and the
// command that helps. The Server of package control embeds the one of New.
//
// It decides nothing itself. The preview of package reconcile shows what the loop would do, package nodes asks the
// agents, and package volumes finds what keeps a task from its data.
//
// Invariants: an explanation changes nothing. It reads one snapshot, and a node that does not answer does not fail it.
package explain

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Group is this manager's view of the raft group. Package control describes the methods.
type Group interface {
	Leader() uint64
	Contact() error
	DiskSpace() error
	CommitTimes(ctx context.Context) (commit, write time.Duration, err error)
}

// Config configures a Server. All fields are required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// DB reads the cluster state.
	DB    *store.DB
	Group Group
	// Nodes asks the agents for their image pulls and the faults of their networks.
	Nodes *nodes.Server
	// ManagerStatus returns the state of a node as a member of the raft group, or nil if it is none.
	ManagerStatus func(snap *store.Snapshot, node id.ID) *controlv1.ManagerStatus
	// Deployments returns the newest deployment of each stack. Below feature level 7, only the leader knows them.
	Deployments func(snap *store.Snapshot) []*modelv1.Deployment
}

// A Server serves the method Explain of the control API. It has no state of its own.
type Server struct{ cfg Config }

// New returns a Server.
func New(cfg Config) *Server { return &Server{cfg} }

// Explain returns why a service, task, node, cluster volume or floating address is not as it should be.
func (s *Server) Explain(ctx context.Context, msg *controlv1.ExplainRequest) (*controlv1.ExplainResponse, error) {
	snap := s.cfg.DB.Snapshot()
	if a := floatingAddressOf(snap, msg.GetRef()); a != nil {
		return explainAddress(snap, a, s.cfg.Nodes.ReplacedHolders(ctx, snap)), nil
	}
	if v := clusterVolumeOf(snap, msg.GetRef()); v != nil {
		return explainClusterVolume(snap, v), nil
	}
	svc, t, n, err := s.explained(ctx, snap, msg.GetRef())
	if errdefs.IsNotFound(err) {
		return nil, cmp.Or(uncreatedService(s.cfg.Deployments(snap), msg.GetRef()), err)
	}
	if err != nil {
		return nil, err
	}
	e := &explainer{snap: snap, preview: reconcile.NewPreview(snap)}
	resp := &controlv1.ExplainResponse{LogTimeAhead: display.LogTimeAhead(snap)}
	if level := snap.FeatureLevel(); level < featurelevel.Floor {
		waits := rpc.RefuseBelowFloor(level)
		e.add(rankStopped, waits.Error(), "ctl info", "while the swarm waits, nodes and tasks are out of date, and exclusive services stop", rpc.HintOf(waits))
	}
	switch {
	case svc != nil:
		resp.Object = "service " + svc.GetSpec().GetName()
		tasks := e.currentTasks(svc)
		live := liveTasks(snap, id.Of(svc.GetId()))
		s.askNodes(ctx, e, unsettledTasks(snap, id.Of(svc.GetId())), tasks, live, nodesToCheck(snap, svc, tasks))
		e.deployments = s.cfg.Deployments(snap)
		e.service(svc, tasks)
		e.openChanges(e.deployments, svc)
		e.shortages(live)
		s.explainCommits(ctx, e)
	case t != nil:
		resp.Object = "task " + display.TaskName(snap, t)
		one := []*store.Task{t}
		s.askNodes(ctx, e, []*controlv1.TaskView{display.Task(snap, t)}, one, one, nodesWithNetworks(snap, one))
		e.task(t)
		e.shortages(one)
		s.explainCommits(ctx, e)
	case snap.IsForTeams():
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "explain node %s: the users of teams see only its state", display.NodeName(n)),
			`"ctl node ls" shows it; ask an admin for more`)
	default:
		resp.Object = "node " + display.NodeName(n)
		if id.Of(n.GetId()) == s.cfg.Self {
			e.noSpace = s.cfg.Group.DiskSpace()
		}
		manager := s.cfg.ManagerStatus(snap, id.Of(n.GetId()))
		if lookup.IsReady(n) && manager.GetReachability() != controlv1.ManagerStatus_REACHABILITY_UNREACHABLE { // else it would not answer
			s.askNodes(ctx, e, nil, nil, nil, []id.ID{id.Of(n.GetId())})
			s.askDisk(ctx, e, n)
		}
		e.node(s.cfg.Nodes.ReplacedHolders(ctx, snap).Corrected(n), manager)
	}
	resp.Findings = e.sorted()
	return resp, nil
}

// askNodes asks the nodes of tasks for their image pulls, certificates and usage, and others for the faults of their networks.
// Without the quorum, a manager reaches no nodes and would wait until its timeout.
func (s *Server) askNodes(ctx context.Context, e *explainer, pulling []*controlv1.TaskView, current, live []*store.Task, connected []id.ID) {
	if s.cfg.Group.Contact() == nil {
		var asked sync.WaitGroup
		asked.Go(func() { e.usage = s.cfg.Nodes.Usage(ctx, e.snap, live) })
		e.pulls = s.cfg.Nodes.Pulls(ctx, pulling)
		asked.Go(func() { e.certificates = s.cfg.Nodes.Certificates(ctx, e.snap, current) })
		e.faults, e.silent = s.networkFaults(ctx, e.snap, connected)
		asked.Wait()
	}
}

// explained returns the service, task or node to which ref refers. Of a slot, it returns the newest task.
func (s *Server) explained(ctx context.Context, snap *store.Snapshot, ref string) (svc *modelv1.Service, t *store.Task, n *modelv1.Node, err error) {
	if ref == "" {
		return nil, nil, nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a service, task or node must be named")
	}
	svc, serviceErr := lookup.Service(snap, ref)
	n, nodeErr := lookup.Node(ctx, snap, s.cfg.Self, ref)
	if serviceErr == nil && (nodeErr != nil || svc.GetSpec().GetName() == ref) { // the id of a service can begin with the name of a node
		return svc, nil, nil, nil
	}
	if nodeErr == nil {
		return nil, nil, n, nil
	}
	found := lookup.TasksNamed(snap, ref)
	switch isID := !strings.Contains(ref, "."); {
	case !errdefs.IsNotFound(serviceErr):
		return nil, nil, nil, serviceErr // ambiguous
	case !errdefs.IsNotFound(nodeErr):
		return nil, nil, nil, nodeErr
	case len(found) == 0:
		return nil, nil, nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "no service, task or node %.100q found", ref),
			`"ctl service ls" and "ctl node ls" list them, and "ctl service ps SERVICE" the tasks`)
	case isID && len(found) > 1:
		return nil, nil, nil, lookup.Ambiguous(snap, "task", ref, found)
	}
	return nil, slices.MaxFunc(found, func(a, b *store.Task) int { return cmp.Compare(a.CreatedIndex, b.CreatedIndex) }), nil, nil
}

// maxCheckedNodes limits the nodes that a request asks about their networks, all at the same time.
const maxCheckedNodes = 16

// nodesWithNetworks returns the nodes on which tasks have an address in a network. It leaves out nodes
// that could not answer.
func nodesWithNetworks(snap *store.Snapshot, tasks []*store.Task) (nodes []id.ID) {
	for _, t := range tasks {
		if len(nodes) == maxCheckedNodes {
			break
		}
		if !t.Terminal() && len(t.Attachments) > 0 && !slices.Contains(nodes, t.Node) && lookup.IsReady(snap.Node(t.Node)) {
			nodes = append(nodes, t.Node)
		}
	}
	return nodes
}

// networkFaults returns what nodes find wrong with their container networks, as "network check" shows it, and
// the errors of nodes that do not answer. The state shows a lost host as ready for some seconds.
func (s *Server) networkFaults(ctx context.Context, snap *store.Snapshot, nodes []id.ID) (faults map[id.ID][]string, silent map[id.ID]string) {
	answers, errs := make([]*controlv1.CheckNodeNetworkResponse, len(nodes)), make([]error, len(nodes))
	var asked sync.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			answers[i], errs[i] = s.cfg.Nodes.CheckNodeNetwork(ctx, &controlv1.CheckNodeNetworkRequest{Ref: node.String()})
		})
	}
	asked.Wait()
	faults, silent = make(map[id.ID][]string), make(map[id.ID]string)
	for i, node := range nodes {
		if found := unexplainedFaults(snap, node, answers[i].GetNetwork()); len(found) > 0 {
			faults[node] = found
		}
		if errdefs.IsFailedPrecondition(errs[i]) { // other errors are those of the check itself
			silent[node] = errs[i].Error()
		}
	}
	return faults, silent
}

// An explainer collects the reasons why an object is not as it should be.
type explainer struct {
	// deployments has the newest one of each stack, if the object is a service.
	deployments []*modelv1.Deployment
	snap        *store.Snapshot
	preview     *reconcile.Preview
	pulls       nodes.Progress
	faults      map[id.ID][]string // of the container networks, by node
	silent      map[id.ID]string   // errors of the nodes that did not answer
	found       []finding
	// status is that of the service that is explained, with its slots.
	status *controlv1.ServiceStatus

	certificates nodes.Certificates
	usage        nodes.Usage
	disk         *dispatchv1.MeasureDiskResponse // of the explained node; nil: not known
	noSpace      error                           // why the explained node, if it is this manager, refuses changes
	// names counts the nodes with a name. It is created on first use.
	names map[string]int
	// waits has the results of waitsOf, by the name of the volume.
	waits map[string][]*volumeWait
	// misplaced is read on first use.
	misplaced volumes.Misplacements
}

// A rank is the position of a kind of finding in the answer.
type rank uint8

const (
	rankStopped  rank = iota // an operator has to continue it
	rankFailing              // the managers try again
	rankDegraded             // it works, but a part has a fault
	rankWaiting              // it is on its way
	rankNoted                // a fact that can explain the rest
)

type finding struct {
	rank rank
	// tasks is the number of tasks that it concerns. More come first.
	tasks int
	*controlv1.Finding
}

// add adds a finding. Empty evidence is left out. The texts can contain lines that users or nodes wrote.
func (e *explainer) add(r rank, cause, command string, evidence ...string) {
	f := &controlv1.Finding{Cause: rpc.OneLine(cause, display.MaxText), Command: command}
	for _, text := range evidence {
		if text != "" {
			f.Evidence = append(f.Evidence, rpc.OneLine(text, display.MaxText))
		}
	}
	e.found = append(e.found, finding{r, 1, f})
}

// maxFindings limits the findings of an answer. The least important ones are left out.
const maxFindings = 20

// sorted returns the findings, the likeliest cause first.
func (e *explainer) sorted() []*controlv1.Finding {
	slices.SortStableFunc(e.found, func(a, b finding) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.tasks, a.tasks))
	})
	out := make([]*controlv1.Finding, 0, min(len(e.found), maxFindings))
	for _, f := range e.found[:min(len(e.found), maxFindings)] {
		out = append(out, f.Finding)
	}
	return out
}

// nodeName returns the name of a node, also of one that was removed.
func (e *explainer) nodeName(x id.ID) string { return display.NodeNameOf(e.snap, x) }

// nodeRef returns what names a node in a command. That is also the id if another node has the name, as after a host has
// joined again, or a service.
func (e *explainer) nodeRef(x id.ID) string {
	if e.names == nil {
		e.names = make(map[string]int)
		for n := range e.snap.Nodes() {
			name, host := n.GetSpec().GetName(), n.GetDescription().GetHostname()
			e.names[host]++
			if name != host {
				e.names[name]++
			}
		}
	}
	ref := display.NodeRefOf(e.snap, x)
	if e.names[ref] > 1 || e.snap.ServiceByName(ref) != nil {
		return x.String()
	}
	return ref
}

// duration formats the time since at, in Unix nanoseconds of log time: "3 minutes".
func (e *explainer) duration(at int64) string {
	return display.Duration(time.Duration(e.snap.Now().UnixNano() - at))
}

// formatTime formats a log time in UTC.
func formatTime(at int64) string { return time.Unix(0, at).UTC().Format("2006-01-02 15:04 MST") }

// unsettledTasks returns the tasks of a service that are on their way to run or to end.
func unsettledTasks(snap *store.Snapshot, service id.ID) (tasks []*controlv1.TaskView) {
	for t := range snap.TasksByService(service) {
		if t.Terminal() || t.Observed == taskstate.Running && t.Desired <= taskstate.Complete {
			continue
		}
		tasks = append(tasks, display.Task(snap, t))
	}
	return tasks
}
