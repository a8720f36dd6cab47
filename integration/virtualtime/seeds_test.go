package virtualtime

import "flag"

// chaosSeedCount is the default number of seeds.
const chaosSeedCount = 4

// chaosFrom and chaosCount select the seeds of a longer run.
var (
	chaosFrom  = flag.Uint64("chaos-from", 1, "first seed of the random faults")
	chaosCount = flag.Uint64("chaos-count", chaosSeedCount, "number of seeds")
)

// historyFrom and historyCount select the random histories of services.
var (
	historyFrom  = flag.Uint64("history-from", 1, "first seed of the random changes of services")
	historyCount = flag.Uint64("history-count", 3, "number of seeds")
)

func chaosSeeds() []uint64 {
	var out []uint64
	for i := range *chaosCount {
		out = append(out, *chaosFrom+i)
	}
	return out
}
