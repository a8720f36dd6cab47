package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/integration/internal/faults"
)

// A measurement contains the measured times of one loss.
type measurement struct {
	faults.Loss
	took []time.Duration
}

// median returns the median, or the higher of the two middle values.
func median(took []time.Duration) time.Duration {
	sorted := slices.Sorted(slices.Values(took))
	return sorted[len(sorted)/2]
}

// verdict compares a figure with its limits.
func (ms measurement) verdict() string {
	if m := median(ms.took); m > ms.Typical || slices.Max(ms.took) > ms.Worst {
		return "missed"
	}
	return "met"
}

func print(figures []measurement) {
	fmt.Printf("\n%-46s %6s %8s %8s %8s   %s\n", "", "trials", "min", "median", "max", "target (median, worst)")
	for _, ms := range figures {
		if len(ms.took) == 0 {
			continue
		}
		fmt.Printf("%-46s %6d %8s %8s %8s   %v, %v: %s\n", ms.Name, len(ms.took), seconds(slices.Min(ms.took)),
			seconds(median(ms.took)), seconds(slices.Max(ms.took)), ms.Typical, ms.Worst, ms.verdict())
	}
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.3f s", d.Seconds()) }
