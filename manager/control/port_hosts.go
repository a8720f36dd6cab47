package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file asks the nodes about the ports that a change publishes: before the change, whether a process listens there, and after it,
// whether a firewall admits nobody. A node that does not answer prevents nothing.

const (
	// portCheckTimeout limits the wait for the nodes.
	portCheckTimeout = 2 * time.Second
	// portCheckPause is how long a node is not asked again after a timeout, so that it does not delay each service of a stack.
	portCheckPause = 10 * time.Second
	// maxProcessName limits the text by which a node names a process.
	maxProcessName = 60
)

// A publication has the ports that a change adds to a service.
type publication struct {
	snap    *store.Snapshot // after the change
	service *modelv1.Service
	// template is the target after the change, and former the one before it.
	template, former *modelv1.TaskTemplate
	// everywhere are served by all nodes, and onHosts by those with a task.
	everywhere, onHosts []*modelv1.PublishedPort
	// onNewHosts also has the host ports that the service had, for the nodes that its former constraints have excluded.
	onNewHosts []*modelv1.PublishedPort
}

func targetTemplate(snap *store.Snapshot, x id.ID) *modelv1.TaskTemplate {
	return snap.Revision(x, snap.Service(x).GetTarget()).GetTemplate()
}

// newPublication returns the ports that the service x has in after, and has had in before not at all or only for loopback clients.
func newPublication(before, after *store.Snapshot, x id.ID) publication {
	added := func(old, now []*modelv1.PublishedPort) []*modelv1.PublishedPort {
		return slices.DeleteFunc(slices.Clone(now), func(p *modelv1.PublishedPort) bool {
			return slices.ContainsFunc(old, func(o *modelv1.PublishedPort) bool {
				return portspec.Of(o) == portspec.Of(p) && (portspec.IsLoopbackOnly(p) || !portspec.IsLoopbackOnly(o))
			})
		})
	}
	p := publication{snap: after, service: after.Service(x), template: targetTemplate(after, x), former: targetTemplate(before, x)}
	p.everywhere = added(before.Service(x).GetSpec().GetPorts(), p.service.GetSpec().GetPorts())
	p.onHosts, p.onNewHosts = added(p.former.GetHostPorts(), p.template.GetHostPorts()), slices.Clone(p.template.GetHostPorts())
	return p
}

// omit removes the ports for which f is true.
func (p *publication) omit(f func(*modelv1.PublishedPort) bool) {
	p.everywhere, p.onHosts, p.onNewHosts = slices.DeleteFunc(p.everywhere, f), slices.DeleteFunc(p.onHosts, f), slices.DeleteFunc(p.onNewHosts, f)
}

// portsOn returns the ports that a node serves, or that it serves if it gets a task.
func (p publication) portsOn(n *modelv1.Node) []*modelv1.PublishedPort {
	if m := p.snap.MemberByNode(id.Of(n.GetId())); m != nil && store.IsWitness(m) {
		return nil
	}
	excludes := func(text string) bool {
		c, err := constraint.Parse(text)
		return err != nil || !schedule.Satisfies(n, c)
	}
	if n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN || slices.ContainsFunc(p.template.GetPlacement().GetConstraints(), excludes) {
		return p.everywhere
	}
	if slices.ContainsFunc(p.former.GetPlacement().GetConstraints(), excludes) {
		return slices.Concat(p.everywhere, p.onNewHosts)
	}
	return slices.Concat(p.everywhere, p.onHosts)
}

// A portAnswer is what a node says about the ports that it serves.
type portAnswer struct {
	node  *modelv1.Node
	ports []*modelv1.PublishedPort
	*dispatchv1.CheckPortsResponse
}

// askAboutPorts sends each ready node the question about its ports. The answer of a silent node is nil.
func (s *Server) askAboutPorts(ctx context.Context, p publication, question func([]*modelv1.PublishedPort) *dispatchv1.CheckPortsRequest) (answers []portAnswer) {
	if s.cfg.CallNode == nil || len(p.everywhere)+len(p.onNewHosts) == 0 {
		return nil
	}
	for n := range p.snap.Nodes() {
		if ports := p.portsOn(n); len(ports) > 0 && lookup.IsReady(n) && featurelevel.OfNode(n.GetDescription()) >= featurelevel.Seventh {
			answers = append(answers, portAnswer{node: n, ports: ports})
		}
	}
	ctx, stop := context.WithTimeout(ctx, portCheckTimeout)
	defer stop()
	var calls sync.WaitGroup
	for i, a := range answers {
		calls.Go(func() {
			node, resp := id.Of(a.node.GetId()), &dispatchv1.CheckPortsResponse{}
			if at, timedOut := s.portCheckTimeouts.Load(node); timedOut && time.Since(at.(time.Time)) < portCheckPause {
				return
			}
			s.portCheckTimeouts.Delete(node)
			if s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_CHECK_PORTS, question(a.ports), resp) == nil {
				answers[i].CheckPortsResponse = resp
			} else if ctx.Err() == context.DeadlineExceeded {
				s.portCheckTimeouts.Store(node, time.Now())
			}
		})
	}
	calls.Wait()
	slices.SortStableFunc(answers, func(a, b portAnswer) int { return strings.Compare(display.NodeName(a.node), display.NodeName(b.node)) })
	return answers
}

// refuseListenersOf tries a change of the service x that requests some ports, and passes the result to refuseListeners. If the change
// fails, the transaction reports why.
func (s *Server) refuseListenersOf(ctx context.Context, snap *store.Snapshot, x id.ID, requested []*modelv1.PublishedPort, change func(*store.Tx, id.ID) error) error {
	have := snap.Service(x).GetSpec().GetPorts() // a host port can be new on some nodes
	isNew := func(p *modelv1.PublishedPort) bool {
		return !slices.ContainsFunc(have, func(old *modelv1.PublishedPort) bool { return proto.Equal(old, p) })
	}
	if s.cfg.CallNode == nil || !slices.ContainsFunc(requested, isNew) {
		return nil
	}
	if after, err := snap.Try(func(tx *store.Tx) error { return change(tx, x) }); err == nil {
		return s.refuseListeners(ctx, snap, after, x, requested)
	}
	return nil
}

// refuseListeners returns an error if a change would take a requested port from a process of a host. The port of a team gives way
// to such a process instead. With the network of the hosts, the process can be the service itself.
func (s *Server) refuseListeners(ctx context.Context, before, after *store.Snapshot, x id.ID, requested []*modelv1.PublishedPort) error {
	p := newPublication(before, after, x)
	hadHostNetwork := before.Service(x) != nil && len(p.former.GetNetworks()) == 0
	if after.TeamOfService(x) != nil || hadHostNetwork || len(p.template.GetNetworks()) == 0 {
		return nil
	}
	p.omit(func(port *modelv1.PublishedPort) bool { // the managers have chosen it, and choose another one in the transaction
		return !slices.ContainsFunc(requested, func(r *modelv1.PublishedPort) bool { return portspec.Of(r) == portspec.Of(port) })
	})
	question := func(ports []*modelv1.PublishedPort) *dispatchv1.CheckPortsRequest {
		return &dispatchv1.CheckPortsRequest{Listened: ports}
	}
	for _, a := range s.askAboutPorts(ctx, p, question) {
		for _, l := range a.GetListeners() {
			if int(l.GetPort()) >= len(a.ports) {
				continue
			}
			process := "a process"
			if l.GetProcess() != "" {
				process = rpc.OneLine(l.GetProcess(), maxProcessName)
			}
			err := rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: %s on node %s listens on port %s, and would lose its clients",
				p.service.GetSpec().GetName(), process, display.NodeName(a.node), portspec.Of(a.ports[l.GetPort()]))
			return inSetting(portsSetting, rpc.Refuse(err, "choose another port, or stop that process first"))
		}
	}
	return nil
}

// closedPortWarnings names the nodes that admit nobody to a port which the service x has got since before, with the command that opens it.
func (s *Server) closedPortWarnings(ctx context.Context, before *store.Snapshot, x id.ID) (warnings []string) {
	if before == nil || before.FeatureLevel() < featurelevel.Seventh {
		return nil
	}
	p := newPublication(before, s.snapshot(), x)
	p.omit(portspec.IsLoopbackOnly)
	question := func(ports []*modelv1.PublishedPort) *dispatchv1.CheckPortsRequest {
		return &dispatchv1.CheckPortsRequest{Closed: ports}
	}
	nodes := map[closedPorts][]*modelv1.Node{}
	for _, a := range s.askAboutPorts(ctx, p, question) {
		for _, c := range a.closedPorts() {
			nodes[c] = append(nodes[c], a.node)
		}
	}
	for c, on := range nodes {
		warnings = append(warnings, "service "+p.service.GetSpec().GetName()+": "+c.warning(display.SomeNodeNames(on)))
	}
	slices.Sort(warnings)
	return warnings
}

// closedPorts are those that one firewall closes. firewall is empty if the kernel is the cause, and command if the usual ones do not help.
type closedPorts struct{ firewall, ports, command string }

// closedPorts returns the answer in the words of the manager, because a node must not choose what an operator copies.
func (a portAnswer) closedPorts() (all []closedPorts) {
	ports, commands := map[string][]string{}, map[string][]string{}
	for _, c := range a.GetClosed() {
		if int(c.GetPort()) >= len(a.ports) {
			continue
		}
		fault := hostfault.ClosedPort{Firewall: c.GetFirewall(), Port: portspec.Of(a.ports[c.GetPort()]).WithProtocol()}
		if fault.UsualCommand() == "" {
			fault.Firewall = ""
		}
		ports[fault.Firewall] = append(ports[fault.Firewall], fault.Port)
		if c.GetUsualCommand() && fault.Firewall != "" {
			commands[fault.Firewall] = append(commands[fault.Firewall], fault.UsualCommand())
		}
	}
	for _, firewall := range slices.Sorted(maps.Keys(ports)) {
		c := closedPorts{firewall: firewall, ports: portspec.ShortList(slices.Compact(ports[firewall]))}
		if n := len(commands[firewall]); n == len(ports[firewall]) && n <= portspec.MaxListed {
			c.command = strings.Join(commands[firewall], " && ")
		}
		all = append(all, c)
	}
	return all
}

func (c closedPorts) warning(nodes string) string {
	switch {
	case c.firewall == "":
		return fmt.Sprintf("%s stays closed on %s, whose kernel lacks a feature; run there: ctl host check", c.ports, nodes)
	case c.command == "":
		return fmt.Sprintf("%s on %s admits nobody to %s; to see how to admit clients, run there: ctl host check", c.firewall, nodes, c.ports)
	}
	return fmt.Sprintf("%s on %s admits nobody to %s; to admit all clients, run there: %s", c.firewall, nodes, c.ports, c.command)
}
