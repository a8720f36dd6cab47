package progress

import (
	"fmt"
	"slices"
)

// onlyWithdrawnLeft returns an error if the service lacks only slots whose task is withdrawn. After the end of an update, the
// managers do nothing more for such a slot.
func (v *View) onlyWithdrawnLeft(r Report) error {
	first := slices.IndexFunc(r.Slots, func(s Slot) bool { return s.withdrawn })
	if first < 0 || r.surplus > 0 || slices.ContainsFunc(r.Slots, func(s Slot) bool { return !s.done && !s.withdrawn }) {
		return nil
	}
	service := v.service.GetService().GetSpec().GetName()
	return fmt.Errorf("only %d of %d tasks are available; %s: %s; the task keeps running, see: ctl explain %s",
		r.Done, r.Total, r.Slots[first].Name, r.Slots[first].Error, service)
}
