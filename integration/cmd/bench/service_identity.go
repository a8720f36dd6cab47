package main

import (
	"context"
	"crypto/x509"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	coreOfRenewals = "manager's core for the renewals"
	coreAtRest     = "manager's core without them"
	renewalEntries = "log entries of the renewals"
	// meanRenewal is the mean time between two renewals of a task: 50 to 80 % of an hour.
	meanRenewal = 39 * time.Minute
	// renewalSpeedUp makes the renewals stand out from the heartbeats. The manager still wakes up for each one.
	renewalSpeedUp = 10
)

// serviceRenewals measures what the renewals of tasks with an identity cost a manager, as the difference to a time without them.
func serviceRenewals(ctx context.Context, env *environment) error {
	renew, err := env.deployWithIdentity(ctx)
	if err != nil {
		return err
	}
	wait.Sleep(ctx, env.pace.settle)
	atRest, err := env.coreDuring(ctx, func() error { wait.Sleep(ctx, env.pace.idle); return nil })
	if err != nil {
		return err
	}
	before, err := env.appliedIndex(ctx)
	if err != nil {
		return err
	}
	busy, err := env.coreDuring(ctx, func() (err error) {
		pause := min(meanRenewal/renewalSpeedUp/time.Duration(len(renew)), env.pace.idle)
		for i, began := 0, time.Now(); err == nil && time.Since(began) < env.pace.idle; i++ {
			err = renew[i%len(renew)]()
			wait.Sleep(ctx, time.Until(began.Add(time.Duration(i+1)*pause)))
		}
		return err
	})
	after, indexErr := env.appliedIndex(ctx)
	env.record(coreAtRest, "%", cpu, atRest)
	env.record(coreOfRenewals, "%", cpu, max(busy-atRest, 0)/renewalSpeedUp)
	env.record(renewalEntries, "", plain, float64(after-before))
	return errors.Join(err, indexErr)
}

// coreDuring returns the percentage of a core that the managers use during work.
func (env *environment) coreDuring(ctx context.Context, work func() error) (float64, error) {
	before, err := env.swarm.mark()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	err = work()
	used, usageErr := env.since(before)
	return 100 * used.cpu.Seconds() / time.Since(began).Seconds(), errors.Join(err, usageErr, ctx.Err())
}

func (env *environment) appliedIndex(ctx context.Context) (uint64, error) {
	info, err := localv1.NewLocalClient(env.swarm.managers[0].conn).Info(ctx, &localv1.InfoRequest{})
	return info.GetApplied(), err
}

// deployWithIdentity runs the tasks, and returns for each a function that asks for its renewal as its node.
func (env *environment) deployWithIdentity(ctx context.Context) (renew []func() error, err error) {
	tpl := template("")
	tpl.Identity = &modelv1.ServiceIdentity{}
	if _, err := env.swarm.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: conn.RequestID(), Spec: spec("web", env.replicas), Template: tpl}); err != nil {
		return nil, err
	}
	if _, err := env.until(ctx, "web", time.Now(), func(v *controlv1.ServiceView) bool { return v.GetRunning() == v.GetDesired() }); err != nil {
		return nil, err
	}
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, err
	}
	for _, m := range env.fleet.members {
		cc, err := m.connect(ctx, m.managers.GetManagers()[0])
		if err != nil {
			return nil, err
		}
		env.cleanups = append(env.cleanups, cc.Close)
		sign := func(task id.ID) error {
			_, err := workloadv1.NewWorkloadsClient(cc).Sign(ctx, &workloadv1.SignRequest{Task: task.Bytes(), PublicKey: public, ReservePublicKey: public, FileTokens: true})
			return err
		}
		for i, task := range m.worker.tasks() {
			if renew = append(renew, func() error { return sign(task) }); i == 0 {
				err = sign(task) // connects, as the session of a node has done
			}
		}
		if err != nil {
			return nil, err
		}
	}
	rand.Shuffle(len(renew), func(i, j int) { renew[i], renew[j] = renew[j], renew[i] })
	return renew, nil
}
