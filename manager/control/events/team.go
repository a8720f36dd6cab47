package events

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// team adds the events of a changed team. The audit trail has the details.
func (eb *eventBuilder) team(x id.ID, old, t *modelv1.Team) {
	e := Entry{Event: &controlv1.Event{Type: TypeTeam, Id: x.Bytes(), Name: cmp.Or(t, old).GetSpec().GetName()}}
	switch {
	case old == nil && t == nil: // created and removed at the same index
	case old == nil:
		eb.add(e, "create", "", nil)
	case t == nil:
		eb.add(e, "remove", "", nil)
	default:
		eb.add(e, "update", "", nil)
	}
}

// A Reader has the methods with which a stream reads a Buffer.
type Reader interface {
	After(index uint64) Page
	Since(at int64, head uint64) (after uint64, whole bool)
}

// Scoped is a Reader with only the events of some teams.
type Scoped struct {
	Reader
	// Snapshot returns the state with the scope of the teams.
	Snapshot func() *store.Snapshot
}

// After returns the next page. Of other events it keeps only the position, so that the stream gets past them.
func (s Scoped) After(index uint64) Page {
	p, snap := s.Reader.After(index), s.Snapshot()
	for i, e := range p.Entries {
		if !snap.InScope(ownedName(e.Event)) {
			p.Entries[i] = Entry{Index: e.Index, At: e.At}
		} else if e.Event.GetAction() == driverFailed { // the text of a driver can quote servers and options
			p.Entries[i].Event = proto.CloneOf(e.Event)
			p.Entries[i].Event.Reason = ""
		}
	}
	return p
}

// ownedName returns the name that decides which team owns an event, or "" for a type that no team owns.
func ownedName(e *controlv1.Event) string {
	switch e.GetType() {
	case TypeService, TypeNetwork, TypeSecret, TypeConfig, TypeVolume, TypeTeam:
		return e.GetName()
	case TypeTask:
		return e.GetAttributes()["service"]
	}
	return ""
}
