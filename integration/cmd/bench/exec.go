package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// execs runs a program in a container through a manager on another host. For comparison, it runs the
// program with containerd's own client on the host of the container.
func execs(ctx context.Context, env *environment) error {
	manager := env.hosts.Members[0]
	worker := env.hosts.Others(manager)[0]
	cc, err := manager.Dial()
	if err != nil {
		return err
	}
	defer cc.Close()
	c := controlv1.NewControlClient(cc)
	tpl := template("")
	tpl.Container.Args = []string{"sleep", "1000000"}
	tpl.Placement = &modelv1.Placement{Constraints: []string{"node.role==worker"}}
	if _, err := c.CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: fleets.RequestID(), Spec: spec("box", 1), Template: tpl}); err != nil {
		return err
	}
	if _, err := untilAt(ctx, c, "box", time.Now(), func(v *controlv1.ServiceView) bool { return v.GetRunning() == 1 }); err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	ours, theirs := time.Duration(0), time.Duration(0)
	for i := range env.pace.ones { // by turns, because other work on the machine then slows both
		took, err := timed(ctx, manager, "ctl exec box.1 true")
		if err != nil {
			return err
		}
		ours += took
		took, err = timed(ctx, worker, fmt.Sprintf(`ctr -a /run/skep/containerd/containerd.sock -n skep task exec --exec-id bench-%d `+
			`$(ls /run/skep/containerd/state/io.containerd.runtime.v2.task/skep) true`, i))
		if err != nil {
			return err
		}
		theirs += took
	}
	env.record("ctl exec", "ms", plain, float64(ours.Milliseconds())/float64(env.pace.ones))
	env.record("ctr task exec", "ms", plain, float64(theirs.Milliseconds())/float64(env.pace.ones))
	env.record("against ctr task exec", "×", plain, ours.Seconds()/theirs.Seconds())
	return nil
}

// timed returns how long a command on a host takes.
func timed(ctx context.Context, on *fleets.Member, line string) (time.Duration, error) {
	r, err := on.Shell(ctx, line)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("%s: %s: exit code %d: %s", on.Name(), line, r.Code, r.Stderr)
	}
	return r.Took, err
}
