package reconcile_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/control/explain"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// TestClusterVolumesKeepTheirPropertiesUnderFaults applies random faults to a storageCluster, which checks the properties.
func TestClusterVolumesKeepTheirPropertiesUnderFaults(t *testing.T) {
	t.Parallel()
	seeds := uint64(8)
	if testenv.IsLong() {
		seeds = 200
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { reconcile.SimulateStorage(t, seed, findings(t)) })
		})
	}
}

func findings(t *testing.T) func(*store.DB, string) []*controlv1.Finding {
	return func(db *store.DB, ref string) []*controlv1.Finding {
		resp, err := explain.New(explain.Config{DB: db}).Explain(t.Context(), &controlv1.ExplainRequest{Ref: ref})
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetFindings()
	}
}
