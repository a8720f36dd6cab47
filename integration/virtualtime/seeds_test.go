package virtualtime

import (
	"flag"

	"github.com/skep-project/skep/internal/testenv"
)

// inTier returns one of two sizes of a test.
func inTier(ci, long uint64) uint64 {
	if testenv.IsLong() {
		return long
	}
	return ci
}

// chaosSeedCount is the number of seeds in which each kind of fault occurs.
const chaosSeedCount = 4

// chaosFrom and chaosCount select the seeds of a longer run.
var (
	chaosFrom  = flag.Uint64("chaos-from", 1, "first seed of the random faults")
	chaosCount = flag.Uint64("chaos-count", inTier(1, chaosSeedCount), "number of seeds")
)

// historyFrom and historyCount select the random histories of services.
var (
	historyFrom  = flag.Uint64("history-from", 1, "first seed of the random changes of services")
	historyCount = flag.Uint64("history-count", inTier(1, 50), "number of seeds")
)

// outageFrom and outageCount select the random histories of outages. Two seeds have each kind of fault.
var (
	outageFrom  = flag.Uint64("outage-from", 1, "first seed of the random outages")
	outageCount = flag.Uint64("outage-count", inTier(2, 12), "number of seeds")
)

// stackFrom and stackCount select the random histories of a stack.
var (
	stackFrom  = flag.Uint64("stack-from", 1, "first seed of the random deployments")
	stackCount = flag.Uint64("stack-count", inTier(3, 50), "number of seeds")
)

func chaosSeeds() []uint64 {
	var out []uint64
	for i := range *chaosCount {
		out = append(out, *chaosFrom+i)
	}
	return out
}
