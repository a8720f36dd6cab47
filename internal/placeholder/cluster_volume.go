package placeholder

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ClusterVolumes returns the names of the cluster volumes that the tasks of a slot mount, each name once.
func ClusterVolumes(t *modelv1.TaskTemplate, service *modelv1.Service, slot uint64) (names []string, err error) {
	for _, m := range t.GetContainer().GetMounts() {
		if !volumespec.IsCluster(m) {
			continue
		}
		name, err := VolumeName(m, service, slot)
		if err != nil {
			return nil, fmt.Errorf("the name of a cluster volume can contain .Service and .Task.Slot: %w", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}
