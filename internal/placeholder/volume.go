package placeholder

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A PinnedVolume is a pinned volume as the template of its service describes it.
type PinnedVolume struct {
	Name   string
	Labels map[string]string
}

// PinnedVolumes returns the pinned volumes of a task with this template, in the order of its mounts. The
// managers need their names and labels before they choose a node. So these can contain placeholders for the
// service and the slot, but not for the node or the task. A volume that is pinned by default gets only the labels that are known.
func PinnedVolumes(t *modelv1.TaskTemplate, service *modelv1.Service, slot uint64) (out []PinnedVolume, err error) {
	for _, m := range t.GetContainer().GetMounts() {
		if !volumespec.Pins(service, m) {
			continue
		}
		name, err := VolumeName(m, service, slot)
		if err != nil {
			return nil, fmt.Errorf("the name of a pinned volume can contain .Service and .Task.Slot: %w", err)
		}
		labels := maps.Clone(m.GetVolumeLabels())
		for key, text := range labels {
			if labels[key], err = expand(text, slotValues(service, slot)); err == nil {
				continue
			}
			if volumespec.IsPinned(m) {
				return nil, fmt.Errorf("the labels of a pinned volume can contain .Service and .Task.Slot: %w", err)
			}
			delete(labels, key)
		}
		if !slices.ContainsFunc(out, func(v PinnedVolume) bool { return v.Name == name }) {
			out = append(out, PinnedVolume{Name: name, Labels: labels})
		}
	}
	return out, nil
}

// VolumeName returns the name of the volume of a mount. It returns an error if the name depends on the
// node or the task.
func VolumeName(m *modelv1.Mount, service *modelv1.Service, slot uint64) (string, error) {
	return expand(m.GetSource(), slotValues(service, slot))
}

// VolumeNameOn is VolumeName for a task on a node. It returns an error if the name depends on the id of the task.
func VolumeNameOn(m *modelv1.Mount, service *modelv1.Service, slot uint64, node *modelv1.Node) (string, error) {
	values := struct {
		slotPlaceholders
		Node nodePlaceholders
	}{slotPlaceholders: slotValues(service, slot)}
	x, _ := id.FromBytes(node.GetId()) // zero for a node that was removed
	description := node.GetDescription()
	values.Node.ID, values.Node.Hostname = x.String(), description.GetHostname()
	values.Node.Platform.OS, values.Node.Platform.Architecture = description.GetOs(), description.GetArchitecture()
	return expand(m.GetSource(), values)
}

// slotPlaceholders holds the values that are known before a task has a node.
type slotPlaceholders struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Task struct{ Slot string }
}

func slotValues(service *modelv1.Service, slot uint64) (values slotPlaceholders) {
	x, _ := id.FromBytes(service.GetId()) // zero for a service without an id, which is only validated
	values.Service.ID, values.Service.Name, values.Service.Labels = x.String(), service.GetSpec().GetName(), service.GetSpec().GetLabels()
	values.Task.Slot = strconv.FormatUint(slot, 10)
	return values
}
