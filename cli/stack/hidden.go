package stack

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// assumeHiddenValues returns old with the values of s in place of those that the managers hide from a viewer, and warns if there are
// any. Otherwise a viewer's diff would show each variable as changed.
func (d *deployment) assumeHiddenValues(old *controlv1.ServiceView, s stackspec.Service) *controlv1.ServiceView {
	wanted := make(map[string]string) // by what a viewer sees of the variable
	for _, variable := range s.Template.GetContainer().GetEnv() {
		name, _, _ := strings.Cut(variable, "=")
		wanted[name+"="+clusterspec.HiddenValue] = variable
	}
	out := old
	for i, variable := range old.GetTemplate().GetContainer().GetEnv() {
		if wanted[variable] == "" {
			continue
		}
		if out == old {
			out = proto.CloneOf(old)
			d.warn(s.Path, "the values of its environment variables are not compared, because only operators may see them")
		}
		out.Template.Container.Env[i] = wanted[variable]
	}
	return out
}
