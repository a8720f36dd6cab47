// Command bench measures the control plane through the public API. Managers are separate
// processes with the shipped defaults: an encrypted log on disk with fsync, and mTLS
// between them. The many agents run in this process.
//
// It prints a row for each figure, with the minimum, median and maximum of the runs and
// the target. The only verdict is "ok". A CPU-bound figure is also shown converted to the
// reference machine on which the targets were set. Three probes at the start of every run
// measure the speed of the current machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

func main() {
	lab.Init()
	if len(os.Args) > 1 && os.Args[1] == "daemon" {
		os.Exit(daemon()) // this process is a manager of the bench
	}
	if err := start(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// start runs the bench, or one of the processes that it starts.
func start(args []string) error {
	switch {
	case len(args) > 2 && args[0] == "flood":
		return serveFlood(args[1], args[2:])
	case len(args) == 1 && args[0] == "responder":
		return serveResponder()
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if len(args) > 1 && args[0] == "requests" {
		return sendRequests(ctx, args[1:])
	}
	return run(ctx, args)
}

// options are the settings from the command line.
type options struct {
	only     string
	replicas int
	agents   int
	managers int
	kind     string
	runs     int
	format   string
	dir      string
	profiles string
	ctl      string
	baseCtl  string
	fill     string
	short    bool

	trials       int
	dockerTrials int
	loss         time.Duration
	busy         time.Duration
}

func parse(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.StringVar(&o.only, "scenario", "", "names of scenarios, separated by commas (default: all except "+strings.Join(names(func(s scenario) bool { return s.slow }), ", ")+")")
	f.IntVar(&o.replicas, "replicas", 0, "tasks of a service (default: as the scenario defines)")
	f.IntVar(&o.agents, "agents", 0, "agents (default: as the scenario defines)")
	f.IntVar(&o.managers, "managers", 0, "managers, 1, 3 or 5 (default: as the scenario defines)")
	f.StringVar(&o.kind, "kind", "", "agents: light or real (default: as the scenario defines)")
	f.IntVar(&o.runs, "runs", 3, "number of runs; each run includes every scenario once")
	f.IntVar(&o.trials, "trials", 10, "outage: trials of each short fault, whatever the number of runs")
	f.IntVar(&o.dockerTrials, "docker-trials", 1, "outage: the same for Docker")
	f.DurationVar(&o.loss, "loss", 2*time.Minute, "outage: length of the packet loss; 0 omits it")
	f.DurationVar(&o.busy, "busy", 2*time.Minute, "outage: how long all cores are busy; 0 omits it")
	f.StringVar(&o.format, "format", "table", "table, markdown or json")
	f.StringVar(&o.fill, "fill", "", "measure nothing; update the table in this document, and the .jsonl file beside it, with the figures from standard input, in the JSON format of this program")
	f.StringVar(&o.dir, "dir", "/var/tmp", "directory on the disk to measure")
	f.StringVar(&o.profiles, "cpuprofile", "", "directory for the managers' CPU profiles")
	f.StringVar(&o.ctl, "bin", "bin/ctl", "the ctl binary for lab hosts; containerd and runc must be in the same directory")
	f.StringVar(&o.baseCtl, "base-bin", "", "idle-node: the ctl binary of the version to compare with; containerd and runc must be in the same directory")
	f.BoolVar(&o.short, "short", false, "run every scenario once with small numbers and without targets, only to test that it works")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.short {
		o.runs = 1
	}
	return o, errors.Join(
		check(f.NArg() == 0, "unexpected argument %q", f.Arg(0)),
		check(slices.Contains([]string{"table", "markdown", "json"}, o.format), "--format %q: want table, markdown or json", o.format),
		check(slices.Contains([]int{0, 1, 3, 5}, o.managers), "--managers %d: want 1, 3 or 5", o.managers),
		check(o.kind == "" || o.kind == "light" || o.kind == "real", "--kind %q: want light or real", o.kind),
		check(o.trials >= 0 && min(o.loss, o.busy) >= 0, "--trials %d, --loss %v, --busy %v: want 0 or more", o.trials, o.loss, o.busy),
		check(o.dockerTrials >= 0, "--docker-trials %d: want 0 or more", o.dockerTrials),
		check(o.runs > 0, "--runs %d: want 1 or more", o.runs))
}

// profileOf returns the file for the CPU profile of a scenario's manager, or "" without
// --cpuprofile.
func (o options) profileOf(s scenario, manager int) string {
	if o.profiles == "" {
		return ""
	}
	return filepath.Join(o.profiles, fmt.Sprintf("%s-m%d.pprof", strings.NewReplacer(" ", "-", "×", "x").Replace(s.String()), manager+1))
}

func check(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// run runs the selected scenarios: each once, then all again for the next run.
func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if o.fill != "" {
		return fillFile(o.fill, os.Stdin)
	}
	todo, err := selectScenarios(o)
	if err != nil {
		return err
	}
	if o.profiles != "" {
		if err := os.MkdirAll(o.profiles, 0o755); err != nil {
			return err
		}
	}
	files, err := raiseLimits()
	if err != nil {
		return err
	}
	res := &results{}
	var errs []error
	for n := range o.runs {
		errs = append(errs, res.run(ctx, o, n, todo, files))
	}
	errs = append(errs, res.finish(todo), print(os.Stdout, o.format, res.lines()))
	return errors.Join(errs...)
}

// run probes the machine and then runs each scenario once. A failed scenario does not
// prevent the others.
func (res *results) run(ctx context.Context, o options, n int, todo []scenario, files uint64) error {
	m, err := probe(o.dir)
	if err != nil {
		return err
	}
	progress("run %d of %d: %v", n+1, o.runs, m)
	res.startRun(m)
	var errs []error
	for i, s := range todo {
		if ctx.Err() != nil {
			break
		}
		if need := uint64(s.agents + filesBeside); need > files { //nolint:gosec // not negative
			errs = append(errs, fmt.Errorf("%s: needs %d open files, and the limit is %d: raise the limit (ulimit -Hn) or use fewer --agents", s, need, files))
			continue
		}
		began := time.Now()
		progress("run %d of %d, scenario %d of %d: %s, load %v", n+1, o.runs, i+1, len(todo), s, load())
		if err := s.once(ctx, o, res); err != nil {
			progress("  failed: %v", err)
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
			continue
		}
		progress("  took %v", time.Since(began).Round(100*time.Millisecond))
	}
	return errors.Join(append(errs, ctx.Err())...)
}

// selectScenarios returns the selected scenarios with the changes from the flags. Each follows the
// one that it is compared with.
func selectScenarios(o options) ([]scenario, error) {
	var out []scenario
	wanted := strings.FieldsFunc(o.only, func(r rune) bool { return r == ',' })
	for _, w := range wanted {
		if all := names(func(scenario) bool { return true }); !slices.Contains(all, w) {
			return nil, fmt.Errorf("--scenario %s: unknown scenario; the scenarios are %s", w, strings.Join(all, ", "))
		}
	}
	for _, s := range scenarios {
		if !o.wants(s, wanted) {
			continue
		}
		for _, name := range slices.Concat([]string{s.base, s.String()}, s.others) {
			if i := slices.IndexFunc(scenarios, func(x scenario) bool { return x.String() == name }); i >= 0 {
				out = with(out, o.shape(scenarios[i]))
			}
		}
	}
	return out, nil
}

// wants reports whether to run a scenario: one that is named, or any that fits. The short
// form omits those that need lab hosts or another version, and includes slow ones.
func (o options) wants(s scenario, named []string) bool {
	switch {
	case len(named) > 0:
		return slices.Contains(named, s.name)
	case o.short:
		return s.kind != labHosts && !s.needsBase
	}
	return !s.slow && (o.managers == 0 || s.managers == o.managers)
}

// with adds a scenario unless it is already there.
func with(all []scenario, s scenario) []scenario {
	if slices.ContainsFunc(all, func(x scenario) bool { return x.String() == s.String() }) {
		return all
	}
	return append(all, s)
}

// shape applies the flags to a scenario. A scenario with another size, including the
// short form, has no targets and no comparison. Targets hold only for the original size,
// and small runs may take less than the resolution of CPU times.
func (o options) shape(s scenario) scenario {
	s.pace = paces(o)
	if o.short {
		s = s.small()
	}
	was := s.String()
	s.replicas, s.agents = or(o.replicas, s.replicas), or(o.agents, s.agents)
	s.managers, s.kind = or(o.managers, s.managers), or(o.kind, s.kind)
	if o.short || s.String() != was {
		rows := make(map[string]target, len(s.rows))
		for metric := range s.rows {
			if !strings.HasSuffix(metric, againstBase) {
				rows[metric] = none
			}
		}
		s.rows = rows
	}
	return s
}

// names returns the names of the scenarios for which ok holds.
func names(ok func(scenario) bool) (all []string) {
	for _, s := range scenarios {
		if ok(s) && !slices.Contains(all, s.name) {
			all = append(all, s.name)
		}
	}
	return all
}

// or returns the first value that is not zero.
func or[T comparable](vals ...T) (v T) {
	for _, v := range vals {
		if v != *new(T) {
			return v
		}
	}
	return v
}

// progress prints the bench's progress to standard error.
func progress(format string, args ...any) { fmt.Fprintf(os.Stderr, "· "+format+"\n", args...) }

// filesBeside is how many open files the bench needs in addition to one for each agent.
const filesBeside = 500

// raiseLimits raises the limit on open files as far as possible, for this process and the
// managers that it starts. It returns the new limit. Each agent needs a connection.
func raiseLimits() (uint64, error) {
	const most = 1 << 20
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: most, Max: most}); err == nil {
		return most, nil
	}
	var have syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &have); err != nil {
		return 0, err
	}
	have.Cur = have.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &have); err != nil {
		return 0, err
	}
	progress("cannot raise the limit of open files to %d: it stays at %d", most, have.Cur)
	return have.Cur, nil
}
