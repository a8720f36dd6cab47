package servicespec

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ForcedRestart is the name that [ChangedInTemplate] gives to the counter of --force.
const ForcedRestart = "force"

// settingNames has the words for the fields whose own names say too little.
var settingNames = map[protoreflect.Name]string{
	"env": "variables", "args": "arguments", "dir": "working directory", "health": "health check", "hosts": "extra hosts", "userns": "user namespace",
	"cap_add": "added capabilities", "cap_drop": "dropped capabilities",
	"update": "update policy", "rollback": "rollback policy", "restart": "restart policy",
	"replicated_job": "job settings", "global_job": "job settings",
}

// ChangedInTemplate returns the names of the settings in which two templates differ, such as "variable MODE" and "limits".
// It leaves out the image, which callers show with its values. The result contains no value of a setting.
func ChangedInTemplate(old, next *modelv1.TaskTemplate) []string {
	return slices.Concat(
		changedVariables(old.GetContainer().GetEnv(), next.GetContainer().GetEnv()),
		changedFields(old.GetContainer().ProtoReflect(), next.GetContainer().ProtoReflect(), "image", "env"),
		changedFields(old.ProtoReflect(), next.ProtoReflect(), "container"))
}

// ChangedInSpec is [ChangedInTemplate] for specs. It leaves out the name, the labels and the number of replicas.
func ChangedInSpec(old, next *modelv1.ServiceSpec) []string {
	return changedFields(old.ProtoReflect(), next.ProtoReflect(), "name", "labels", "replicated")
}

func changedFields(old, next protoreflect.Message, except ...protoreflect.Name) (names []string) {
	fields := old.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		isSame := old.Has(f) == next.Has(f) && (!old.Has(f) || old.Get(f).Equal(next.Get(f)))
		if isSame || slices.Contains(except, f.Name()) {
			continue
		}
		name, known := settingNames[f.Name()]
		if !known {
			name = strings.ReplaceAll(string(f.Name()), "_", " ")
		}
		names = append(names, name)
	}
	return names
}

func changedVariables(old, next []string) (names []string) {
	surplus := map[string]int{} // of each assignment in next
	for _, assignment := range old {
		surplus[assignment]--
	}
	for _, assignment := range next {
		surplus[assignment]++
	}
	for assignment, n := range surplus {
		if name, _, _ := strings.Cut(assignment, "="); n != 0 {
			names = append(names, "variable "+name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
