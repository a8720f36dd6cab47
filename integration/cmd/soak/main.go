// Command soak makes random faults on a swarm of lab hosts for a given time, and checks
// invariants.
//
// Clients read and write registers through every manager, a watcher records which
// containers run, and a nemesis makes one fault after another, chosen from a seed. All
// three write to one history. At the end, and later again if needed, soak checks that
// history. Porcupine checks that the reads and writes are linearizable. Another check
// finds two containers of one slot, or an ended container, that no fault explains.
// A third finds requests to a service that keep failing while "ctl explain" finds no fault.
// Whenever the nemesis pauses, the swarm must recover completely.
//
// Some faults are trials. A trial places services on the affected host, and states what "ctl explain" must print, which
// alert must fire in a real Prometheus, and which tasks must move or stay.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

func main() {
	lab.Init()
	var c config
	flag.StringVar(&c.ctl, "bin", "bin/ctl", "the ctl binary to test; containerd and runc must be in the same directory")
	flag.StringVar(&c.prometheus, "prometheus", "prometheus", "the Prometheus binary that evaluates the alerting rules")
	flag.BoolVar(&c.once, "once", false, "end as soon as each fault has occurred once")
	flag.DurationVar(&c.span, "for", time.Hour, "how long to make faults")
	flag.Uint64Var(&c.seed, "seed", 0, "seed of the random faults; 0: random, and printed")
	flag.IntVar(&c.managers, "managers", 3, "number of managers")
	flag.IntVar(&c.workers, "workers", 2, "number of workers")
	flag.IntVar(&c.clients, "clients", 2, "number of clients for each manager that read and write registers; they use much of the CPU time")
	flag.StringVar(&c.only, "only", "", "only faults whose name contains one of these texts, separated by commas")
	flag.StringVar(&c.dir, "dir", "bin/soak-history", "directory for the history and the logs of the daemons")
	check := flag.String("check", "", "only check this recorded history")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := recordAndCheck(ctx, c, *check)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak: FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("soak: passed, no violations")
}

// config contains the settings of one run.
type config struct {
	ctl, prometheus   string
	once              bool
	span              time.Duration
	seed              uint64
	managers, workers int
	clients           int
	only              string
	dir               string
}

// recordAndCheck records a new history, or loads one, and checks it.
func recordAndCheck(ctx context.Context, c config, again string) error {
	if again != "" {
		h, err := loadFile(again)
		return errors.Join(err, verdict(h, c.only, filepath.Dir(again)))
	}
	if len(filterFaults(allFaults(), c.only)) == 0 {
		return fmt.Errorf("-only %q: no fault has such a name; without -only, the report lists all names", c.only)
	}
	if c.seed == 0 {
		c.seed = rand.Uint64()
	}
	fmt.Printf("soak: seed %d, %d managers, %d workers, for %v\n", c.seed, c.managers, c.workers, c.span)
	h, err := soak(ctx, c)
	return errors.Join(err, verdict(h, c.only, c.dir))
}

func loadFile(path string) (history, error) {
	f, err := os.Open(path)
	if err != nil {
		return history{}, err
	}
	defer f.Close()
	return load(f)
}

// verdict checks a history. It prints how often the history contains each of the selected faults, and how often each rule of a
// trial was put to the test.
func verdict(h history, only, dir string) error {
	counts := h.countFaults()
	tested, trialErr := checkTrials(h)
	for _, f := range filterFaults(allFaults(), only) {
		fmt.Printf("%3d × %s%s\n", counts[f.name], f.name, tested[f.name])
	}
	fmt.Printf("soak: checking %d operations, %d containers, %d failed requests, %d faults on hosts\n",
		len(h.ops), len(h.containers), len(h.failedRequests), len(h.hostFaults))
	return errors.Join(checkRegisters(h, filepath.Join(dir, "registers.html")), checkSlots(h), checkRequests(h), trialErr)
}
