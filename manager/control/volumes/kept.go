package volumes

import (
	"cmp"
	"fmt"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deletePin deletes the record v, and ends the tasks that v keeps on a node that is Down.
func deletePin(tx *store.Tx, v *modelv1.Volume) error {
	return cmp.Or(endKeptUsers(tx, tx.Whole().Node(id.Of(v.GetNode())), v.GetName(), "was unpinned"), tx.Delete(store.KindVolume, v.GetId()))
}

// endFormerUsers ends the tasks on nodes that are Down and would return with the former data of a volume. Such a task can
// mount the volume without a pin, while another pin keeps the task.
func endFormerUsers(tx *store.Tx, volume string) error {
	for n := range tx.Base().Whole().Nodes() {
		if err := endKeptUsers(tx, n, volume, "was replaced"); err != nil {
			return err
		}
	}
	return nil
}

// endKeptUsers ends the tasks that mount a volume on n, if n is Down. n can be nil.
func endKeptUsers(tx *store.Tx, n *modelv1.Node, volume, event string) error {
	if n == nil {
		return nil
	}
	reason := fmt.Sprintf("volume %s %s while node %s was down", volume, event, display.NodeName(n))
	return tx.EndKeptTasks(id.Of(n.GetId()), reason, func(t *store.Task) bool {
		for range liveMounts(tx.Whole(), t, []string{volume}) {
			return true
		}
		return false
	})
}
