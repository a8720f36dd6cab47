// Package filespec has the rules for secrets and configs that need no state: their names and sizes, and their targets in a
// container.
//
// Package manager/control stores them and resolves the references.
package filespec

import (
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// References returns the references of a template to secrets and configs. The order never changes.
func References(t *modelv1.TaskTemplate) []*modelv1.FileReference {
	return slices.Concat(t.GetSecrets(), t.GetConfigs())
}
