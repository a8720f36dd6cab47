package clusterspec

import (
	"strings"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HiddenValue is what a viewer sees in place of the value of an environment variable. Managers refuse it as a value.
const HiddenValue = "(hidden)"

// WithHiddenValues returns a template as a viewer may see it, at a manager and at a worker: each environment variable has
// the value HiddenValue. It does not change t, which can be nil.
func WithHiddenValues(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if len(t.GetContainer().GetEnv()) == 0 {
		return t
	}
	t = proto.CloneOf(t)
	for i, variable := range t.GetContainer().GetEnv() {
		if name, _, hasValue := strings.Cut(variable, "="); hasValue {
			t.Container.Env[i] = name + "=" + HiddenValue
		}
	}
	return t
}
