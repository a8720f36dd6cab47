package dockerapi

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// watchEvents sends events as they happen, one JSON object after another. The managers have more types
// of events; clients of Docker know only these.
func (s *Server) watchEvents(w http.ResponseWriter, r *http.Request) {
	f, req, err := readEventsRequest(r)
	if err != nil {
		writeError(w, err)
		return
	}
	answer, enc := streamedAnswer{w: w, contentType: "application/json"}, json.NewEncoder(w)
	answer.end(s.source().watchEvents(r.Context(), req, func(batch []events.Message) error {
		answer.begin()
		for _, e := range batch {
			if f.matchEvent(e) {
				_ = enc.Encode(withOldFields(e)) // fails if the client has disconnected, as flush does
			}
		}
		return answer.flush()
	}))
}

func readEventsRequest(r *http.Request) (filters, *controlv1.WatchEventsRequest, error) {
	f, err := readFilters(r, "type", "event", "label", "scope", "node", "service", "network", "secret", "config", "container")
	if err != nil {
		return nil, nil, err
	}
	req := &controlv1.WatchEventsRequest{Filter: &controlv1.EventFilter{All: true}} // with the deletions of tasks
	if req.Since, err = readTime(r, "since"); err != nil {
		return nil, nil, err
	}
	if req.GetSince() == 0 && r.URL.Query().Get("since") != "" { // all that the managers have; for them 0 means none
		req.Since = 1
	}
	req.Until, err = readTime(r, "until")
	return f, req, err
}

// readTime parses a time in a query, as seconds with an optional fraction, to Unix nanoseconds. None is 0.
func readTime(r *http.Request, name string) (int64, error) {
	text := r.URL.Query().Get(name)
	if text == "" || text == "0" {
		return 0, nil
	}
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, err := strconv.ParseUint(whole, 10, 33)
	nanos, fractionErr := strconv.ParseUint((fraction + "000000000")[:9], 10, 32)
	if err == nil && fractionErr == nil && len(fraction) <= 9 {
		return int64(seconds)*int64(time.Second) + int64(nanos), nil //nolint:gosec // 33 bits of seconds are 272 years
	}
	return 0, rpc.Errorf(errdefs.ErrInvalidArgument, "%s %q: want seconds since 1970", name, rpc.OneLine(text, 40))
}

// containerScope is the scope of the events of containers.
const containerScope = "local"

// eventTypes are the types of events that clients know and the swarm has.
var eventTypes = []events.Type{
	events.NodeEventType, events.ServiceEventType, events.NetworkEventType, events.SecretEventType, events.ConfigEventType, events.ContainerEventType,
}

// dockerEvent translates an event. It returns false for a type or an action that Docker does not have.
func dockerEvent(at int64, v *controlv1.Event) (events.Message, bool) {
	out := events.Message{
		Type: events.Type(v.GetType()), Action: events.ActionUpdate, Scope: networkScope, Time: at / int64(time.Second), TimeNano: at,
		Actor: events.Actor{ID: idText(v.GetId()), Attributes: map[string]string{}},
	}
	maps.Copy(out.Actor.Attributes, v.GetAttributes())
	if v.GetName() != "" {
		out.Actor.Attributes["name"] = v.GetName()
	}
	if v.GetType() == "task" {
		return containerEvent(out, v)
	}
	switch v.GetAction() {
	case "create", "remove":
		out.Action = events.Action(v.GetAction())
	case "destroy":
		return out, false // follows a removal
	}
	return out, slices.Contains(eventTypes, out.Type)
}

// An eventWithOldFields has the fields that events of containers have up to version 1.51 of the API.
type eventWithOldFields struct {
	Status events.Action `json:"status,omitempty"`
	ID     string        `json:"id,omitempty"`
	events.Message
}

func withOldFields(e events.Message) eventWithOldFields {
	if e.Type != events.ContainerEventType {
		return eventWithOldFields{Message: e}
	}
	return eventWithOldFields{Status: e.Action, ID: e.Actor.ID, Message: e}
}

// containerEvent translates an event of a task. Its container starts when the task runs, dies with an exit code, and is
// destroyed with the task. The other states of tasks are not those of containers.
func containerEvent(out events.Message, v *controlv1.Event) (events.Message, bool) {
	name := v.GetName() + "." + out.Actor.ID
	if node := v.GetAttributes()["nodeid"]; node != "" { // a task without a slot, as in taskName
		name = v.GetAttributes()["service"] + "." + node + "." + out.Actor.ID
	}
	out.Type, out.Scope = events.ContainerEventType, containerScope
	out.Actor.Attributes = map[string]string{
		"name": name, "node": v.GetAttributes()["node"], swarmLabel + "task.id": out.Actor.ID, swarmLabel + "task.name": name,
		swarmLabel + "service.name": v.GetAttributes()["service"],
	}
	code, exited := v.GetAttributes()["exitcode"]
	switch {
	case exited:
		out.Action, out.Actor.Attributes["exitCode"] = events.ActionDie, code
	case v.GetAction() == taskstate.Name(taskstate.Running):
		out.Action = events.ActionStart
	case healthActions[v.GetAction()] != "":
		out.Action = healthActions[v.GetAction()]
	case v.GetAction() == "destroy" && v.GetAttributes()["node"] != "":
		out.Action = events.ActionDestroy
	default:
		return out, false
	}
	return out, true
}

func (f filters) matchEvent(e events.Message) bool {
	for _, kind := range eventTypes {
		key := string(kind)
		if len(f[key]) > 0 && (e.Type != kind || !f.has(key, e.Actor.ID) && !f.has(key, e.Actor.Attributes["name"])) {
			return false
		}
	}
	action, _, _ := strings.Cut(string(e.Action), ":") // as in Docker, "health_status" matches "health_status: healthy"
	hasAction := f.has("event", string(e.Action)) || f.has("event", action)
	return f.has("type", string(e.Type)) && hasAction && f.has("scope", e.Scope) && f.hasLabels("label", e.Actor.Attributes)
}
