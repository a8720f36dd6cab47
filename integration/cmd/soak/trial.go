package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// trialTime is the usual duration of a trial. It is long enough to decide the rules with a limit of two minutes.
	trialTime = 140 * time.Second
	// harmlessTime is the duration of a fault that must not make requests fail. It is longer than noticeLimit, and than the
	// minute after which tasks leave an unhealthy node.
	harmlessTime = 90 * time.Second
	// quietLimit limits the wait for the end of the alerts of earlier faults. The managers report a clone for minutes after its end.
	quietLimit = 5 * time.Minute
)

// A trial is a fault with an expectation of what clients and operators observe. It begins in a swarm that has recovered, and
// creates services with a single replica on the first victim. Requests to webService alone would not test much, because the
// nodes send them to the other replicas.
type trial struct {
	name    string
	victims func(*nemesis, context.Context) []*cluster.Member
	staged  []webTarget
	// inject is nil for a trial without a fault, and for one with injectSnapshot.
	inject injector
	// injectSnapshot returns the injector for a snapshot of the first victim's disk, which is older than the staged services.
	injectSnapshot func(lab.Snapshot) injector
	expect         func(victims []*cluster.Member) expectation
	// duration is trialTime if it is 0.
	duration time.Duration
	// requestPause is the time between two requests to one service through one host. It is trialRequestPause if it is 0.
	requestPause time.Duration
	// inContact is the field of a fault.
	inContact bool
}

func allTrials() []trial {
	return slices.Concat(dataPathTrials(), copiedDiskTrials(), loopbackTrials(), steadyTrials())
}

// trialFaults returns all trials as faults.
func trialFaults() (faults []fault) {
	for _, t := range allTrials() {
		duration := cmp.Or(t.duration, trialTime)
		faults = append(faults, fault{name: t.name, minDuration: duration, maxDuration: duration, victims: t.victims, inject: t.begin, inContact: t.inContact})
	}
	return faults
}

// begin prepares the trial, starts its observers and makes its fault. The function that it returns records the trial, repairs
// the fault and removes the staged services.
func (t trial) begin(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	run := trialRun{Fault: t.name, Want: t.expect(victims)}
	if err := n.waitRecovered(ctx); err != nil {
		return nil, err
	}
	if err := n.waitQuiet(ctx, run.Want); err != nil {
		return nil, err
	}
	inject := t.inject
	if t.injectSnapshot != nil {
		snapshot, err := victims[0].SnapshotDisk()
		if err != nil {
			return nil, err
		}
		inject = t.injectSnapshot(snapshot)
	}
	if err := n.stage(ctx, victims[0], t.staged); err != nil {
		return nil, fmt.Errorf("create the services of the trial: %w", err)
	}

	wait.Sleep(ctx, observePause) // until the watcher has seen the new containers
	n.logf("    the trial begins")
	run.From = n.record.now()
	stopObserving := n.observe(ctx, append([]webTarget{{name: webService, port: cluster.WebPort}}, t.staged...), cmp.Or(t.requestPause, trialRequestPause))
	var mend func(context.Context) error
	var err error
	if inject != nil {
		mend, err = inject(n, ctx, victims)
	}
	return func(ctx context.Context) error {
		run.Requests, run.To = stopObserving(), n.record.now()
		n.record.put(line{Trial: &run})
		var mendErr error
		if mend != nil {
			mendErr = mend(ctx)
		}
		return errors.Join(mendErr, n.unstage(ctx, t.staged))
	}, err
}

// waitQuiet waits until the traces of earlier faults can neither satisfy an expectation nor hide its cause. "ctl explain" shows
// only the worst fault of a node, so no node may have a critical one.
func (n *nemesis) waitQuiet(ctx context.Context, want expectation) error {
	return cluster.Until(ctx, quietLimit, func(ctx context.Context) error {
		wait.Sleep(ctx, observePause)
		alerts, err := n.monitor.alerts(ctx, "pending|firing")
		for _, alert := range alerts {
			if strings.HasPrefix(alert, "SkepNodeFaultCritical ") || want.isAlert(alert) {
				return fmt.Errorf("the alert %s has not ended after the repair of all faults", alert)
			}
		}
		return err
	})
}

// ctl runs a command on the first manager.
func (n *nemesis) ctl(ctx context.Context, args string) error {
	_, err := n.Managers()[0].Run(ctx, "ctl "+args)
	return err
}
