package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// The routes of the clients, and the figures of the faults.
const (
	byPort, byName, byTasks  = "port", "service name", "tasks.NAME"
	byFloating, byKeepalived = "floating", "keepalived" // each once for each family

	troubleBy         = ": trouble by "
	againstKeepalived = ": floating against keepalived"
	resetAfter        = ": busy connections reset"
	wrongResets       = ": resets towards live hosts"
	takeovers         = ": takeovers"
	badRequests       = ": failed or slow requests"
	openAtMove        = ": requests broken by the move"
	afterRestart      = ", then a restart" + badRequests
	idleWorker        = "idle worker with two peers, of a core"
)

// families are the suffixes of names for the two results of [lab.Lab.SpareAddresses].
var families = [2]string{" IPv4", " IPv6"}

// A faultKind decides which clients run during a fault, and which figures the fault has.
type faultKind int

const (
	powerCut faultKind = iota
	brokenPath
	holderRestart
	holderDrain
	badConditions
)

// A hostFault is something that happens to the hosts while clients use the service "web". Before it, the first host holds all
// addresses that can move.
type hostFault struct {
	name string
	kind faultKind
	// lost is the number of hosts, from the first on, whose replicas become unreachable.
	lost   int
	trials int
	length time.Duration // the least time for which the clients continue; 0 omits the fault
	begin  func(*outageSwarm, context.Context) error
	// mend ends the fault. Without it, the next fault gets a new swarm.
	mend func(*outageSwarm, context.Context) error
}

// hostFaults returns the faults of an engine, in an order that needs two swarms for each trial.
func hostFaults(e *engine, p pace) []hostFault {
	const length = 4500 * time.Millisecond // keepalived takes up to 3.6 s
	trials := p.outages
	if e == docker {
		trials = p.dockerOutages
	}
	all := []hostFault{
		{"broken data path", brokenPath, 1, trials, length, (*outageSwarm).breakDataPath, (*outageSwarm).mendDataPath},
		{"power cut", powerCut, 1, trials, length, cutPower(1), nil},
		{"restart of the holder's daemon", holderRestart, 0, trials, afterStart, restartDaemon(0), (*outageSwarm).awaitReady},
		{"drain of the holder", holderDrain, 0, trials, time.Second, setHolderTo("drain"), setHolderTo("active")},
		{"power cut with the quorum", powerCut, 2, trials, length, cutPower(2), nil},
		{"30 % packet loss", badConditions, 0, 1, p.loss, (*outageSwarm).losePackets, nil},
		{"all cores busy", badConditions, 0, 1, p.busy, (*outageSwarm).occupyCores, nil},
	}
	return slices.DeleteFunc(all, func(f hostFault) bool { return e == docker && f.lost == 0 })
}

// targets returns the figures of the fault, without its name.
func (f hostFault) targets(e *engine) map[string]target {
	switch {
	case e == docker:
		return map[string]target{wrongResets: none, resetAfter: none, troubleBy + byPort: none, troubleBy + byName: none, troubleBy + byTasks: none}
	case f.kind == holderRestart:
		return map[string]target{wrongResets: atMost(0), takeovers: atMost(0), badRequests: atMost(0)}
	case f.kind == holderDrain:
		return map[string]target{openAtMove: none, badRequests: atMost(0)}
	case f.kind == badConditions:
		return map[string]target{wrongResets: atMost(0), takeovers: atMost(0)}
	}
	rows := map[string]target{
		wrongResets: atMost(0), resetAfter: atMost(4), afterRestart: atMost(0),
		troubleBy + byPort: atMost(1), troubleBy + byName: atMost(1), troubleBy + byTasks: atMost(1),
	}
	for _, family := range families {
		rows[troubleBy+byFloating+family] = none
		if f.kind == powerCut {
			rows[troubleBy+byFloating+family] = atMost(1.2)
			rows[troubleBy+byKeepalived+family] = none
			rows[againstKeepalived+family] = atMost(0.5)
		}
	}
	return rows
}

func outageRows(e *engine) map[string]target {
	rows := map[string]target{}
	for _, f := range hostFaults(e, pace{}) {
		for figure, t := range f.targets(e) {
			rows[f.name+figure] = t
		}
	}
	return rows
}

// inFirstRun makes a scenario that repeats its own trials ignore further runs.
func inFirstRun(measure func(context.Context, *environment) error) func(context.Context, *environment) error {
	return func(ctx context.Context, env *environment) error {
		if slices.ContainsFunc(env.book.rows, func(r *row) bool { return r.scenario.name == env.name }) {
			return nil
		}
		return measure(ctx, env)
	}
}

// outages measures what clients notice of each fault. A failed trial does not prevent the others.
func outages(e *engine) func(context.Context, *environment) error {
	return inFirstRun(func(ctx context.Context, env *environment) (err error) {
		faults := hostFaults(e, env.pace)
		for trial := 0; len(faults) > 0 && ctx.Err() == nil; trial++ {
			faults = slices.DeleteFunc(faults, func(f hostFault) bool { return trial >= f.trials || f.length == 0 })
			for rest := faults; len(rest) > 0; {
				n := 1 + slices.IndexFunc(rest, func(f hostFault) bool { return f.mend == nil })
				err = errors.Join(err, measureInNewSwarm(ctx, env, e, rest[:n], trial))
				rest = rest[n:]
			}
		}
		for _, f := range hostFaults(e, env.pace) {
			if f.trials == 0 || f.length == 0 {
				for figure := range f.targets(e) {
					env.book.recordAbsent(env.scenario, f.name+figure, "omitted by a flag")
				}
			}
		}
		return err
	})
}

// measureInNewSwarm measures one trial of each fault. All faults but the last have a mend.
func measureInNewSwarm(ctx context.Context, env *environment, e *engine, faults []hostFault, trial int) error {
	return withOutageSwarm(ctx, env, e, func(ctx context.Context, s *outageSwarm) error {
		for _, f := range faults {
			progress("  %s, trial %d, load %v", f.name, trial+1, load())
			err := (&outageTrial{hostFault: f, swarm: s, env: env, isFirst: trial == 0}).run(ctx)
			if err == nil && f.mend != nil {
				err = f.mend(s, ctx)
			}
			if err != nil {
				return fmt.Errorf("%s, trial %d: %w", f.name, trial+1, err)
			}
		}
		return nil
	})
}

// idleWorkers measures the CPU time of all processes of a worker that probes two peers. Version 0.2 has all its commands.
func idleWorkers(ctx context.Context, env *environment) (err error) {
	f, err := fleets.New(ctx, fleets.Config{Ctl: env.ctl, Managers: 1, Workers: 2})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := f.CreateWeb(ctx, "web", "--mode global --update-monitor 1s"); err != nil {
		return err
	}
	wait.Sleep(ctx, env.pace.settle)
	workers, length := f.Members[1:], 2*env.pace.idle // the kernel reports CPU time in steps of 10 ms
	before := hostCPU(workers...)
	wait.Sleep(ctx, length)
	env.record(idleWorker, "%", plain, core(hostCPU(workers...)-before, length)/float64(len(workers)))
	return ctx.Err()
}

func cutPower(hosts int) func(*outageSwarm, context.Context) error {
	return func(s *outageSwarm, _ context.Context) error {
		var g errgroup.Group
		for _, m := range s.Members[:hosts] {
			g.Go(m.PowerOff)
		}
		return g.Wait()
	}
}

func restartDaemon(host int) func(*outageSwarm, context.Context) error {
	return func(s *outageSwarm, ctx context.Context) error {
		return errors.Join(s.Members[host].StopDaemon(ctx), s.Members[host].Start(ctx))
	}
}

func setHolderTo(availability string) func(*outageSwarm, context.Context) error {
	return func(s *outageSwarm, ctx context.Context) error {
		return s.setAvailability(ctx, availability, s.Members[0])
	}
}

func (s *outageSwarm) awaitReady(ctx context.Context) error { return s.AwaitReady(ctx, electionLimit) }

// breakDataPath drops the packets of WireGuard and of Docker's VXLAN to the first host. The managers still reach that host.
func (s *outageSwarm) breakDataPath(ctx context.Context) error {
	_, err := s.Members[0].Run(ctx, "nft 'add table ip cut; add chain ip cut in { type filter hook input priority -5; }; "+
		"add rule ip cut in udp dport { 51820, 4789 } drop'")
	return err
}

func (s *outageSwarm) mendDataPath(ctx context.Context) error {
	_, err := s.Members[0].Run(ctx, "nft delete table ip cut")
	return err
}

// losePackets drops packets in both directions between the clients' host and the others.
func (s *outageSwarm) losePackets(ctx context.Context) (err error) {
	for _, m := range s.Members[:clientHost] {
		err = errors.Join(err, s.Lab.Loss(ctx, m.Host, s.Members[clientHost].Host, lab.Both, 30))
	}
	return err
}

// occupyCores starts an endless loop for each core on each host. The loops end with their hosts.
func (s *outageSwarm) occupyCores(ctx context.Context) error {
	for _, m := range slices.Repeat(s.Members, runtime.NumCPU()) {
		if _, err := m.Run(ctx, "sh -c 'while :; do :; done' >/dev/null 2>&1 &"); err != nil {
			return err
		}
	}
	return nil
}
