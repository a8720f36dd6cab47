// Package uitest contains invented swarms for the tests of the web page. A Swarm answers the calls of the page from
// memory, so it also works under testing/synctest.
//
// Its clock stands still, so that a page is the same each time. It does not reconcile: a test changes it with Edit.
package uitest

import (
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Now is the time of each Swarm.
var Now = time.Date(2026, 3, 1, 14, 31, 35, 0, time.UTC)

// Ago returns a time before Now in Unix nanoseconds.
func Ago(d time.Duration) int64 { return Now.Add(-d).UnixNano() }

// ID returns the id of the object with a name.
func ID(name string) []byte {
	sum := sha256.Sum256([]byte(name))
	return sum[:16]
}

// A Swarm is the state of some managers. Once it is in use, only Edit may read or change its fields.
type Swarm struct {
	Nodes    []*controlv1.NodeView
	Services []*controlv1.ServiceView
	Tasks    []*controlv1.TaskView
	Networks []*modelv1.Network
	Secrets  []*modelv1.File
	Users    []*controlv1.FileUser
	Volumes  []*controlv1.VolumeView
	Teams    []*controlv1.TeamView
	// Deployments are sorted by stack and number. DeploymentsErr is the error of the calls for them, as of a manager with version 0.4.
	Deployments    []*controlv1.DeploymentView
	DeploymentsErr error
	// ClusterVolumes are the answer of ListClusterVolumes.
	ClusterVolumes []*controlv1.ClusterVolumeView
	// Checks, Accounts and Tokens are the answers of CheckSwarm, ListUsers and ListTokens.
	Checks   []*controlv1.SwarmCheck
	Accounts []*modelv1.User
	// LockedOut has the ids of some accounts.
	LockedOut [][]byte
	Tokens    []*modelv1.JoinToken
	// Certificates are the answer of ListServiceCertificates.
	Certificates []*controlv1.ServiceCertificateView
	// RootRotation is the rotation of the root CA that is in progress, or nil.
	RootRotation *controlv1.RotationView
	// FloatingAddresses are those of the settings.
	FloatingAddresses []*modelv1.FloatingAddress
	// Elapsed is how far the clocks of the managers are after Now.
	Elapsed time.Duration
	// FeatureLevel is the level of the swarm.
	FeatureLevel uint32
	// Grants are the roles of the user in teams, the highest first. Without any, the user is an admin.
	Grants []*modelv1.Grant
	// Events has one message for each log entry.
	Events       []*controlv1.WatchEventsResponse
	NodeFailures []*modelv1.NodeFailure
	// Lines are the logs.
	Lines []*localv1.LogLine
	// NodeRefusals and NodeEffects are the answer of PreviewNode.
	NodeRefusals []string
	NodeEffects  []*controlv1.Effect
	// NodeWarnings are those of UpdateNode.
	NodeWarnings []string
	// Findings are the answers of Explain, by the name of the service or node, or by the floating address.
	Findings map[string][]*controlv1.Finding
	// Managers contains the hosts, in the order in which a client knows them.
	Managers []*Manager

	// Changes are the requests that would have changed the swarm. Refusal is their error.
	Changes []proto.Message
	Refusal error
	// Calls counts the calls of each method, and TasksSent the tasks in all answers.
	Calls     map[string]int
	TasksSent int

	mu      sync.Mutex
	changed chan struct{} // closed by Edit
	index   uint64        // of the last task or event
}

// Edit calls change with the swarm locked, and then wakes its streams.
func (s *Swarm) Edit(change func(*Swarm)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
	close(s.changed)
	s.changed = make(chan struct{})
}

// List is a state.Managers.
func (s *Swarm) List() (all []conn.Manager, _ error) {
	for _, m := range s.Managers {
		all = append(all, conn.Manager{Host: "tcp://" + m.Name + ":2377", API: m, InTeams: len(s.Grants) > 0})
	}
	return all, nil
}

// Node returns the node with a name.
func (s *Swarm) Node(name string) *controlv1.NodeView {
	return s.Nodes[slices.IndexFunc(s.Nodes, func(n *controlv1.NodeView) bool { return string(n.GetNode().GetId()) == string(ID(name)) })]
}

// Service returns the service with a name.
func (s *Swarm) Service(name string) *controlv1.ServiceView {
	return s.Services[slices.IndexFunc(s.Services, func(v *controlv1.ServiceView) bool { return v.GetService().GetSpec().GetName() == name })]
}

// Task returns the newest task of a slot.
func (s *Swarm) Task(service string, slot uint64) *controlv1.TaskView {
	for _, t := range slices.Backward(s.Tasks) {
		if t.GetServiceName() == service && t.GetTask().GetSlot() == slot {
			return t
		}
	}
	return nil
}

// Event adds a log entry with one event. attributes are pairs of names and values.
func (s *Swarm) Event(at int64, kind, action, name, reason string, attributes ...string) *controlv1.Event {
	e := &controlv1.Event{Type: kind, Action: action, Id: ID(name), Name: name, Reason: reason, Attributes: map[string]string{}}
	for pair := range slices.Chunk(attributes, 2) {
		e.Attributes[pair[0]] = pair[1]
	}
	s.index++
	s.Events = append(s.Events, &controlv1.WatchEventsResponse{Index: s.index, At: at, Events: []*controlv1.Event{e}, Last: true})
	return e
}

// Log adds a line of a task. The times of a task's lines must grow.
func (s *Swarm) Log(t *controlv1.TaskView, at int64, text string) {
	s.Lines = append(s.Lines, &localv1.LogLine{Task: t.GetTask().GetId(), Time: at, Text: []byte(text)})
}

// await calls try with the swarm locked, at once and after each Edit, until it returns true.
func (s *Swarm) await(ctx context.Context, try func() bool) error {
	for {
		s.mu.Lock()
		done, changed := try(), s.changed
		s.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}
