package conn

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAFilterWithMoreValuesThanManagersAcceptFindsEachObjectOnce(t *testing.T) {
	t.Parallel()
	var names []string
	for i := range 2*lookup.MaxValues + 1 {
		names = append(names, fmt.Sprint("web", i)) // web1 is a prefix of names in other parts
	}
	filter := &controlv1.Filter{Names: names, Labels: []string{"tier"}}
	var found []string
	_, err := filteredPages(filter, func(part *controlv1.Filter, _ *controlv1.Page) (*controlv1.ListServicesResponse, error) {
		if !slices.Equal(part.GetLabels(), filter.GetLabels()) {
			t.Errorf("a part has the labels %q, want those of the filter", part.GetLabels())
		}
		for _, name := range append([]string{"db"}, names...) {
			if lookup.NamePasses(part.GetNames(), name) {
				found = append(found, name)
			}
		}
		return &controlv1.ListServicesResponse{}, lookup.CheckFilter("services", part, "names", "labels")
	}, func(*controlv1.ListServicesResponse) {})
	found = distinct(filter, found, func(name string) string { return name })
	if err != nil || !slices.Equal(slices.Sorted(slices.Values(found)), slices.Sorted(slices.Values(names))) {
		t.Errorf("found %d objects, %v; want each of the %d once", len(found), err, len(names))
	}
}
