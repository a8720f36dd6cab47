package nftables

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
)

func TestTheSampleTablesOfBothFamiliesLoad(t *testing.T) {
	networktest.NeedKernel(t)
	must(t, networktest.NewNamespace(t).Do(func() error {
		return CheckTables(t.Context(), slices.Concat(plan.SampleTables(), plan.SampleIPv6Tables())...)
	}))
}
