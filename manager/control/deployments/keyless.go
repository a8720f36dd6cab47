package deployments

import (
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A definition is a service as the managers store it.
type definition struct {
	spec     *modelv1.ServiceSpec
	template *modelv1.TaskTemplate
}

// keyless lists the fields of a service that a stack file cannot set, and what a deployment does with each. A deployment
// would reset any other such field, so a test fails for a field that neither this table nor cli/stack/testdata/every_key.yml has.
var keyless = []struct {
	// field is the path of the field in the protos. It includes the fields below it.
	field string
	// keep carries the stored value over to next, whose defaults are filled in.
	keep func(next, stored definition)
	// why is the reason for a row without keep.
	why string
}{
	{field: "spec.restart.max_delay", keep: func(next, stored definition) {
		servicespec.KeepMaxDelay(next.spec, stored.spec)
	}},
	{field: "spec.update.no_prepare", keep: func(next, stored definition) {
		keepNoPrepare(next.spec.GetUpdate(), stored.spec.GetUpdate())
	}},
	{field: "spec.rollback.no_prepare", keep: func(next, stored definition) {
		keepNoPrepare(next.spec.GetRollback(), stored.spec.GetRollback())
	}},
	{field: "template.force", keep: func(next, stored definition) {
		next.template.Force = stored.template.GetForce()
	}},
	{field: "template.container.mounts.volume_snapshot", keep: func(next, stored definition) {
		servicespec.KeepSnapshots(next.template, stored.template)
	}},

	{field: "template.networks", why: "a request changes them by name, beside the template"},
	{field: "spec.update.wait", why: "servicespec.Inherit keeps it"},
	{field: "spec.rollback.wait", why: "servicespec.Inherit keeps it"},
	{field: "template.placement.platforms", why: "pinImages sets them for a new image, and the managers keep those of the old one"},
	{field: "template.container.mounts.create_source", why: "the file replaces each mount as a whole"},
	{field: "template.container.mounts.check_options", why: setByManagers},
	{field: "template.container.mounts.wait_for_pin", why: setByManagers},
	{field: "template.defaults", why: setByManagers},
	{field: "template.secrets.file", why: setByManagers},
	{field: "template.secrets.template", why: setByManagers},
	{field: "template.configs.file", why: setByManagers},
	{field: "template.configs.template", why: setByManagers},
}

const setByManagers = "the managers set it"

// keepKeyless gives next the stored values of the fields that a stack file cannot set.
func keepKeyless(next, stored definition) {
	for _, row := range keyless {
		if row.keep != nil {
			row.keep(next, stored)
		}
	}
}

func keepNoPrepare(next, stored *modelv1.UpdateConfig) {
	if next != nil { // a job has none
		next.NoPrepare = stored.GetNoPrepare()
	}
}
