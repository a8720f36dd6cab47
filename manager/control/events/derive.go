package events

import (
	"strings"
	"unicode/utf8"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the types of events.
const (
	TypeSwarm   = "swarm"
	TypeNode    = "node"
	TypeService = "service"
	TypeTask    = "task"
	TypeNetwork = "network"
	TypeSecret  = "secret"
	TypeConfig  = "config"
	TypeVolume  = "volume"
	TypeTeam    = "team"
	// TypeUser events are visible only to callers who may list users.
	TypeUser = "user"
	// TypeToken events are visible only to callers who may list join tokens.
	TypeToken = "token"
	// TypeIssuer events are visible only to callers who may list issuers.
	TypeIssuer = "issuer"
)

// Leaders write these actions to the log as notes, because no object contains them.
const (
	Leader      = "leader"
	Reachable   = "reachable"
	Unreachable = "unreachable"
	// LossesDeferred is an event of the swarm. The leader writes it when it extends the
	// leases because most nodes are silent (see "Lease extension" in ordering-rules.md).
	LossesDeferred = "losses-deferred"
)

// These limits in bytes apply to the text of users and agents in an event.
const (
	maxAttribute = 256
	maxReason    = 1024
)

// An eventBuilder converts the changes of one index to events.
type eventBuilder struct {
	before, after *store.Snapshot
	index         uint64
	at            int64
	out           []bufferedEvent
	// by is the user who has asked for the current change, or "".
	by string
	// automatic is true if no caller has asked for the current change.
	automatic bool
	// lastDetails caches the last value, because most tasks of an index belong to one
	// service.
	lastDetails *taskDetails
}

// derive returns the events of one index, in the order of its changes.
func derive(before, after *store.Snapshot, changes []store.Change) []bufferedEvent {
	eb := &eventBuilder{before: before, after: after, index: after.Index(), at: after.LogTime().UnixNano()}
	seen := make(map[id.ID]bool, len(changes)) // an object that changed twice gets one event for both changes
	for _, c := range changes {
		eb.by, eb.automatic = userOf(c.Initiator), c.Initiator == nil || c.Initiator.GetWho() == audit.Swarm
		switch c.Kind {
		case store.KindNote:
			eb.note(c.Note)
			continue
		case store.KindMember:
			eb.member(c)
			continue
		case store.KindCluster, store.KindNode, store.KindService, store.KindTask, store.KindUser, store.KindToken, store.KindNetwork, store.KindSecret, store.KindConfig, store.KindVolume, store.KindClusterVolume, store.KindTeam, store.KindIssuer:
		default:
			continue
		}
		x := c.ID()
		if seen[x] {
			continue
		}
		seen[x] = true
		switch c.Kind {
		case store.KindCluster:
			eb.swarm(before.Cluster(), after.Cluster())
		case store.KindNode:
			eb.node(x, before.Node(x), after.Node(x))
		case store.KindService:
			eb.service(x, before.Service(x), after.Service(x))
		case store.KindTask:
			eb.task(c.Was, after.Task(x))
		case store.KindUser:
			eb.user(x, before.User(x), after.User(x))
		case store.KindToken:
			eb.token(x, before.Token(x), after.Token(x))
		case store.KindNetwork:
			eb.network(x, before.Network(x), after.Network(x))
		case store.KindSecret:
			eb.file(TypeSecret, x, before.File(x), after.File(x))
		case store.KindConfig:
			eb.file(TypeConfig, x, before.File(x), after.File(x))
		case store.KindVolume:
			eb.volume(before.Volume(x), after.Volume(x))
		case store.KindClusterVolume:
			eb.clusterVolume(x, before.ClusterVolume(x), after.ClusterVolume(x))
		case store.KindTeam:
			eb.team(x, before.Team(x), after.Team(x))
		case store.KindIssuer:
			eb.issuer(x, before.Issuer(x), after.Issuer(x))
		}
	}
	return eb.out
}

// userOf returns the name of an initiator, or "" if it is a node or the swarm.
func userOf(i *logv1.Initiator) string {
	if !strings.HasPrefix(i.GetWho(), "user:") {
		return ""
	}
	return cut(i.GetWho(), maxAttribute)
}

// add completes and appends an event for the object in e.
func (eb *eventBuilder) add(e Entry, action, reason string, attributes map[string]string) {
	for k, v := range attributes {
		attributes[k] = cut(v, maxAttribute)
	}
	e.Event.Action, e.Event.Reason, e.Event.Attributes, e.Event.By = action, oneLine(reason), attributes, eb.by
	eb.out = append(eb.out, bufferedEvent{index: eb.index, at: eb.at, entry: &e})
}

// oneLine replaces all white space in reason with single spaces and limits its length.
func oneLine(reason string) string { return cut(strings.Join(strings.Fields(reason), " "), maxReason) }

// cut limits text to n bytes, without splitting a character, and marks the cut with "…".
func cut(text string, n int) string {
	if len(text) <= n {
		return text
	}
	for n > 0 && !utf8.RuneStart(text[n]) {
		n--
	}
	return text[:n] + "…"
}

// addChange adds the old and the new value of an attribute if they differ.
func addChange(attributes map[string]string, key, old, now string) {
	if old != now {
		attributes[key+".old"], attributes[key+".new"] = old, now
	}
}

// addLabelChanges adds the old and new values of the labels that changed.
func addLabelChanges(attributes map[string]string, old, now map[string]string) {
	for k, v := range old {
		if n, ok := now[k]; !ok || n != v {
			addChange(attributes, "label."+cut(k, maxAttribute), v, n)
		}
	}
	for k, v := range now {
		if _, ok := old[k]; !ok {
			addChange(attributes, "label."+cut(k, maxAttribute), "", v)
		}
	}
}

// enumText formats an enum value for users: ROLLBACK_PAUSED becomes "rollback paused".
func enumText(value, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value, prefix)), "_", " ")
}

// nodeAt returns the current record of the node, or the last one if the node was removed.
func (eb *eventBuilder) nodeAt(x id.ID) *modelv1.Node {
	if n := eb.after.Node(x); n != nil {
		return n
	}
	return eb.before.Node(x)
}

// nodeEntry returns an entry for a node.
func (eb *eventBuilder) nodeEntry(x id.ID) Entry {
	n := eb.nodeAt(x)
	return Entry{
		Event:  &controlv1.Event{Type: TypeNode, Id: x.Bytes(), Name: nodeName(n)},
		Labels: n.GetSpec().GetLabels(), Node: x,
	}
}

// nodeName returns the name or the host name of the node, or "" if it has neither.
func nodeName(n *modelv1.Node) string {
	if name := n.GetSpec().GetName(); name != "" {
		return name
	}
	return n.GetDescription().GetHostname()
}

// note adds the event that a leader wrote to the log.
func (eb *eventBuilder) note(event *logv1.Event) {
	attributes := make(map[string]string, len(event.GetAttributes()))
	for k, v := range event.GetAttributes() {
		attributes[cut(k, maxAttribute)] = v
	}
	e := eb.swarmEntry()
	if x, err := id.FromBytes(event.GetNode()); err == nil && !x.IsZero() {
		e = eb.nodeEntry(x)
	}
	if event.GetType() == TypeVolume { // a team sees the event if it owns the name
		attributes["node"] = e.Event.GetName()
		e = Entry{Event: &controlv1.Event{Name: cut(event.GetName(), maxAttribute)}, Node: e.Node}
	}
	e.Event.Type = cut(event.GetType(), maxAttribute)
	eb.add(e, cut(event.GetAction(), maxAttribute), event.GetReason(), attributes)
}
