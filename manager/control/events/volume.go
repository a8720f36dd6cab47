package events

import (
	"bytes"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// volume adds the events of a pinned volume. The managers do not know the others.
func (eb *eventBuilder) volume(old, v *modelv1.Volume) {
	switch isNew := v != nil && v.GetMeta().GetCreatedIndex() != old.GetMeta().GetCreatedIndex(); {
	case isNew && store.AwaitsRename(v) && v.GetReplacement().GetChosen():
		eb.addVolume("use", v, true)
	case old != nil && v != nil && old.GetName() != v.GetName():
		eb.addVolume("restore", v, true)
	case v == nil && store.AwaitsRename(eb.after.VolumeByName(old.GetName())): // the name keeps a pin
	case old == nil && v != nil:
		eb.addVolume("pin", v, true)
	case old != nil && v != nil && !bytes.Equal(old.GetNode(), v.GetNode()):
		eb.addVolume("move", v, true)
	case old != nil && v == nil && old.GetRemoving():
		eb.addVolume("destroy", old, false)
	case old != nil && v == nil:
		eb.addVolume("unpin", old, false)
	}
}

// addVolume adds an event whose id is that of the data. If the volume is still pinned, the event says which data is in use, and where.
func (eb *eventBuilder) addVolume(action string, v *modelv1.Volume, isPinned bool) {
	var attributes map[string]string
	if isPinned {
		data, _ := id.FromBytes(v.GetId()) // the store accepts only valid ids
		attributes = map[string]string{"node": nodeName(eb.after.Node(eb.volumeNode(v))), "data": data.Short()}
		if origin := v.GetOrigin(); origin != nil {
			attributes["backup"], attributes["backup.time"] = volumespec.ShortBackupID(origin.GetBackup()), time.Unix(0, origin.GetTime()).UTC().Format(time.RFC3339)
		}
	}
	eb.add(Entry{Event: &controlv1.Event{Type: TypeVolume, Id: v.GetId(), Name: v.GetName()}, Labels: v.GetLabels(), Node: eb.volumeNode(v)}, action, "", attributes)
}

func (*eventBuilder) volumeNode(v *modelv1.Volume) id.ID {
	x, _ := id.FromBytes(v.GetNode()) // the store accepts only valid ids
	return x
}
