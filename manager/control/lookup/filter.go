package lookup

import (
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// MaxValues is the maximum number of values in a filter, and of names of services and tasks in a request. Managers compare each
// object with each of them, so more would let a user with few permissions use up the CPU.
const MaxValues = 1000

// CheckFilter returns an error if f uses a field that the list does not support, or has too many values. Without the first
// check such a filter would have no effect.
func CheckFilter(list string, f *controlv1.Filter, fields ...protoreflect.Name) (err error) {
	values := 0
	f.ProtoReflect().Range(func(d protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if !slices.Contains(fields, d.Name()) {
			err = rpc.Errorf(errdefs.ErrInvalidArgument, "%s cannot be filtered by %s", list, strings.ReplaceAll(string(d.Name()), "_", " "))
		}
		values += v.List().Len()
		return err == nil
	})
	if err == nil && values > MaxValues {
		err = rpc.Errorf(errdefs.ErrInvalidArgument, "%s: the filter has %d values, at most %d", list, values, MaxValues)
	}
	return err
}

// CheckRefs returns an error if a request names too many services or tasks.
func CheckRefs(what string, refs []string) error {
	if len(refs) > MaxValues {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "%s of %d services and tasks, at most %d", what, len(refs), MaxValues)
	}
	return nil
}

// IDPasses reports whether want is empty or contains a prefix of the id.
func IDPasses(x id.ID, want []string) bool {
	return len(want) == 0 || slices.ContainsFunc(want, func(w string) bool { return strings.HasPrefix(x.String(), w) })
}

// NamePasses reports whether want is empty or contains a prefix of one of the names.
func NamePasses(want []string, names ...string) bool {
	return len(want) == 0 || slices.ContainsFunc(want, func(w string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return n != "" && strings.HasPrefix(n, w) })
	})
}

// LabelsPass reports whether want is empty or one of its elements matches a label. An
// element is "key" or "key=value".
func LabelsPass(labels map[string]string, want []string) bool {
	return len(want) == 0 || slices.ContainsFunc(want, func(w string) bool {
		key, value, whole := strings.Cut(w, "=")
		have, ok := labels[key]
		return ok && (!whole || have == value)
	})
}
