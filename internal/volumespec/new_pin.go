package volumespec

import (
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NewPin returns the first mount of next that pins a volume which old does not pin, or nil.
func NewPin(old, next *modelv1.TaskTemplate) *modelv1.Mount {
	for _, m := range next.GetContainer().GetMounts() {
		same := func(o *modelv1.Mount) bool { return IsPinned(o) && o.GetSource() == m.GetSource() }
		if IsPinned(m) && !slices.ContainsFunc(old.GetContainer().GetMounts(), same) {
			return m
		}
	}
	return nil
}
