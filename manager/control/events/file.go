package events

import (
	"strconv"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func fileEntry(kind string, x id.ID, f *modelv1.File) Entry {
	return Entry{Event: &controlv1.Event{Type: kind, Id: x.Bytes(), Name: f.GetSpec().GetName()}, Labels: f.GetSpec().GetLabels()}
}

// file adds the events of a changed secret or config, which never contain its data. The deletion
// of data that was kept after the removal causes no event. A version that a rotation or a deployment replaces causes
// none either, and the next version gets its event together with the name.
func (eb *eventBuilder) file(kind string, x id.ID, old, f *modelv1.File) {
	switch {
	case len(f.GetReplaces()) > 0, f == nil && len(old.GetReplaces()) > 0:
	case old == nil && f == nil: // created and deleted at the same index
	case old == nil && f.GetNumber() <= 1:
		eb.add(fileEntry(kind, x, f), "create", "", nil)
	case old == nil, len(old.GetReplaces()) > 0, f.GetNumber() > old.GetNumber():
		eb.add(fileEntry(kind, x, f), "rotate", "", map[string]string{"version": strconv.FormatUint(f.GetNumber(), 10)})
	case old.GetRemoving():
	case f == nil || f.GetRemoving():
		if !eb.isReplaced(old) {
			eb.add(fileEntry(kind, x, old), "remove", "", nil)
		}
	case f.GetDeployed() != old.GetDeployed():
	default:
		eb.updatedFile(kind, x, old, f)
	}
}

// isReplaced reports whether old has lost its name to its next version.
func (eb *eventBuilder) isReplaced(old *modelv1.File) bool {
	rotated := old.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING
	return rotated || eb.after.NamedFile(old.GetKind(), old.GetSpec().GetName()).GetDeployed()
}

func (eb *eventBuilder) updatedFile(kind string, x id.ID, old, f *modelv1.File) {
	attributes, reason := make(map[string]string), ""
	addLabelChanges(attributes, old.GetSpec().GetLabels(), f.GetSpec().GetLabels())
	if state := f.GetRotation().GetState(); state != old.GetRotation().GetState() {
		reason = f.GetRotation().GetMessage()
		attributes["rotation"] = enumText(state.String(), "FILE_ROTATION_STATE_")
	}
	eb.add(fileEntry(kind, x, f), "update", reason, attributes)
}
