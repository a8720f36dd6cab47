package events

import (
	"bytes"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// volume adds the events of a pinned volume. The managers do not know the others.
func (eb *eventBuilder) volume(x id.ID, old, v *modelv1.Volume) {
	switch {
	case old != nil && v != nil && old.GetName() != v.GetName():
		eb.add(eb.volumeEntry(x, v), "restore", "", map[string]string{"node": nodeName(eb.after.Node(eb.volumeNode(v)))})
	case v == nil && store.AwaitsRename(eb.after.VolumeByName(old.GetName())): // the name keeps a pin
	case old == nil && v != nil:
		eb.add(eb.volumeEntry(x, v), "pin", "", map[string]string{"node": nodeName(eb.after.Node(eb.volumeNode(v)))})
	case old != nil && v != nil && !bytes.Equal(old.GetNode(), v.GetNode()):
		eb.add(eb.volumeEntry(x, v), "move", "", map[string]string{"node": nodeName(eb.after.Node(eb.volumeNode(v)))})
	case old != nil && v == nil && old.GetRemoving():
		eb.add(eb.volumeEntry(x, old), "destroy", "", nil)
	case old != nil && v == nil:
		eb.add(eb.volumeEntry(x, old), "unpin", "", nil)
	}
}

func (eb *eventBuilder) volumeEntry(x id.ID, v *modelv1.Volume) Entry {
	return Entry{Event: &controlv1.Event{Type: TypeVolume, Id: x.Bytes(), Name: v.GetName()}, Labels: v.GetLabels(), Node: eb.volumeNode(v)}
}

func (*eventBuilder) volumeNode(v *modelv1.Volume) id.ID {
	x, _ := id.FromBytes(v.GetNode()) // the store accepts only valid ids
	return x
}
