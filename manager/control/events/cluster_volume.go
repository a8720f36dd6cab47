package events

import (
	"bytes"
	"cmp"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const driverFailed = "driver-failed"

// clusterVolume adds the events of a cluster volume. They contain no options and contexts, which can have passwords.
func (eb *eventBuilder) clusterVolume(x id.ID, old, v *modelv1.ClusterVolume) {
	spec := cmp.Or(v, old).GetSpec()
	add := func(action, reason string, node []byte, attributes map[string]string) {
		e := Entry{Event: &controlv1.Event{Type: TypeVolume, Id: x.Bytes(), Name: spec.GetName()}, Labels: spec.GetLabels()}
		if e.Node, _ = id.FromBytes(node); !e.Node.IsZero() {
			attributes["node"] = nodeName(eb.nodeAt(e.Node))
		}
		attributes["driver"] = spec.GetDriver()
		eb.add(e, action, reason, attributes)
	}
	for _, was := range old.GetAttachments() {
		switch now := sameAttachment(v, was); {
		case now == nil:
			add("detach", "", was.GetNode(), map[string]string{})
		case now.GetHostOff() && !was.GetHostOff():
			add("host-off", "", was.GetNode(), map[string]string{})
		}
	}
	if action, attributes := clusterVolumeChange(old, v); action != "" {
		add(action, "", nil, attributes)
	}
	for _, now := range v.GetAttachments() {
		if now.GetState() == volumespec.Attached && sameAttachment(old, now).GetState() != volumespec.Attached {
			add("attach", "", now.GetNode(), map[string]string{})
		}
	}
	if v.GetFault() != "" && old.GetFault() == "" {
		add(driverFailed, v.GetFault(), nil, map[string]string{})
	}
}

func sameAttachment(v *modelv1.ClusterVolume, a *modelv1.VolumeAttachment) *modelv1.VolumeAttachment {
	if same := volumespec.AttachmentTo(v, a.GetNode()); bytes.Equal(same.GetId(), a.GetId()) {
		return same
	}
	return nil
}

// clusterVolumeChange returns the action for a change of the record itself, or "".
func clusterVolumeChange(old, v *modelv1.ClusterVolume) (action string, attributes map[string]string) {
	attributes = map[string]string{}
	switch was, now := old.GetSpec(), v.GetSpec(); {
	case old == nil && v == nil: // created and removed at the same index
	case old == nil:
		action = "create"
	case v == nil:
		action = "destroy"
	case v.GetRemoving() && !old.GetRemoving():
		action = "remove"
	case v.GetSilentHostsOff() && !old.GetSilentHostsOff():
		action = "host-off"
	case !proto.Equal(was, now):
		action = "update"
		addChange(attributes, "required-bytes", strconv.FormatInt(was.GetRequiredBytes(), 10), strconv.FormatInt(now.GetRequiredBytes(), 10))
		addChange(attributes, "failover", strconv.FormatBool(was.GetFailover()), strconv.FormatBool(now.GetFailover()))
	}
	return action, attributes
}
