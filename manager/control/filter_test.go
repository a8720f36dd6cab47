package control

import (
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// TestRequestsNameALimitedNumberOfObjects sends requests whose values the managers compare with each object.
func TestRequestsNameALimitedNumberOfObjects(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(21, w.Create(web()), 1, 1, taskstate.Running)
	for name, ask := range map[string]func(refs []string) error{
		"nodes": func(refs []string) error {
			_, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{Filter: &controlv1.Filter{Ids: refs}})
			return err
		},
		"services": func(refs []string) error {
			half := len(refs) / 2
			_, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{Filter: &controlv1.Filter{Names: refs[:half], Labels: refs[half:]}})
			return err
		},
		"tasks": func(refs []string) error {
			_, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Services: refs}})
			return err
		},
		"networks": func(refs []string) error {
			_, err := w.ListNetworks(w.Ctx(), &controlv1.ListNetworksRequest{Filter: &controlv1.Filter{Names: refs}})
			return err
		},
		"secrets": func(refs []string) error {
			_, err := w.ListSecrets(w.Ctx(), &controlv1.ListSecretsRequest{Filter: &controlv1.Filter{Names: refs}})
			return err
		},
		"balance": func(refs []string) error {
			_, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{Services: refs, DryRun: true})
			return err
		},
	} {
		refs := slices.Repeat([]string{"web"}, lookup.MaxValues)
		if err := ask(refs); err != nil {
			t.Errorf("%s with %d values: %v", name, len(refs), err)
		}
		if err := ask(append(refs, "web")); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s with %d values: %v, want InvalidArgument", name, len(refs)+1, err)
		}
	}
}
