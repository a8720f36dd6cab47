package stackspec

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// gpusAreDevices is the reason for which other ways to GPUs are not supported.
const gpusAreDevices = "services name their GPUs under devices, such as nvidia.com/gpu=all"

// devices translates devices of the nodes. Docker ignores them in stacks.
func (t *translator) devices(at Path, all []types.DeviceMapping) (out []*modelv1.Device) {
	for i, m := range all {
		d := device(m)
		if err := containerspec.ValidateDevice(d); err != nil {
			t.fault(at.With(strconv.Itoa(i)), "%v", err)
		}
		out = append(out, d)
	}
	return out
}

// device translates one device. compose-go fills in the defaults, which the model leaves empty, and takes the
// permissions in "/dev/fuse:rw" for a path.
func device(m types.DeviceMapping) *modelv1.Device {
	if m.Target != "" && strings.Trim(m.Target, containerspec.AllDevicePermissions) == "" {
		m.Target, m.Permissions = "", m.Target
	}
	if m.Target == m.Source {
		m.Target = ""
	}
	letters := []rune(m.Permissions)
	slices.SortFunc(letters, func(a, b rune) int {
		return cmp.Compare(strings.IndexRune(containerspec.AllDevicePermissions, a), strings.IndexRune(containerspec.AllDevicePermissions, b))
	})
	if string(letters) == containerspec.AllDevicePermissions {
		letters = nil
	}
	return &modelv1.Device{Source: m.Source, Target: m.Target, Permissions: string(letters)}
}

// genericResources translates the amounts of generic resources. Of several amounts of one kind the last one
// wins, because later files only add to the list.
func (t *translator) genericResources(at Path, all []types.GenericResource) map[string]int64 {
	out := make(map[string]int64, len(all))
	for i, r := range all {
		d := valueOr(r.DiscreteResourceSpec, types.DiscreteGenericResource{})
		if !containerspec.ValidResourceKind(d.Kind) || d.Value <= 0 {
			t.fault(at.With(strconv.Itoa(i)), "want discrete_resource_spec with a kind, such as gpu, and a value above 0")
		}
		out[d.Kind] = d.Value
	}
	return out
}
