package spec

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Default values of a policy if at least one of its flags is set, as in Swarm. Without
// any flag the manager chooses the policy.
var (
	defaultUpdate = &modelv1.UpdateConfig{
		Parallelism:   1,
		FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE,
		Monitor:       int64(5 * time.Second),
		Order:         modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
	}
	defaultRestart = &modelv1.RestartPolicy{
		Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY,
		Delay:     int64(5 * time.Second),
	}
)

func (p *parser) policies(svc *modelv1.ServiceSpec) {
	p.restart(svc)
	if servicemode.IsJob(svc) {
		p.jobRestart(svc.GetRestart())
		p.refuseUpdateFlags()
		return
	}
	svc.Update = p.updateConfig("update", svc.Update)
	svc.Rollback = p.updateConfig("rollback", svc.Rollback)
	p.check(svc.GetRollback().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
		"--rollback-failure-action rollback: a rollback cannot be rolled back; want pause or continue")
}

func (p *parser) restart(svc *modelv1.ServiceSpec) {
	if !p.any("restart-condition", "restart-delay", "restart-max-delay", "restart-max-attempts", "restart-window") {
		return
	}
	if svc.Restart == nil {
		svc.Restart = proto.CloneOf(defaultRestart)
	}
	r := svc.Restart
	if p.f.IsSet("restart-condition") {
		r.Condition = parseEnum(p, "restart-condition", map[string]modelv1.RestartCondition{
			"none":       modelv1.RestartCondition_RESTART_CONDITION_NONE,
			"on-failure": modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE,
			"any":        modelv1.RestartCondition_RESTART_CONDITION_ANY,
		}, "none, on-failure or any")
	}
	if p.f.IsSet("restart-delay") {
		r.Delay = p.duration("restart-delay")
	}
	if p.f.IsSet("restart-max-delay") {
		r.MaxDelay = p.duration("restart-max-delay")
	}
	if p.f.IsSet("restart-max-attempts") {
		r.MaxAttempts = p.count("restart-max-attempts")
	}
	if p.f.IsSet("restart-window") {
		r.Window = p.duration("restart-window")
	}
}

// updateConfig applies the flags that start with prefix to c.
func (p *parser) updateConfig(prefix string, c *modelv1.UpdateConfig) *modelv1.UpdateConfig {
	flag := func(name string) string { return prefix + "-" + name }
	if !p.any(flag("parallelism"), flag("delay"), flag("failure-action"), flag("monitor"),
		flag("max-failure-ratio"), flag("order"), flag("wait"), flag("prepare")) {
		return c
	}
	if c == nil {
		c = proto.CloneOf(defaultUpdate)
	}
	if p.f.IsSet(flag("parallelism")) {
		c.Parallelism = p.count(flag("parallelism"))
	}
	if p.f.IsSet(flag("delay")) {
		c.Delay = p.duration(flag("delay"))
	}
	if p.f.IsSet(flag("monitor")) {
		c.Monitor = p.duration(flag("monitor"))
	}
	if p.f.IsSet(flag("max-failure-ratio")) {
		c.MaxFailureRatio = p.ratio(flag("max-failure-ratio"))
	}
	if p.f.IsSet(flag("failure-action")) {
		c.FailureAction = parseEnum(p, flag("failure-action"), map[string]modelv1.FailureAction{
			"pause":    modelv1.FailureAction_FAILURE_ACTION_PAUSE,
			"continue": modelv1.FailureAction_FAILURE_ACTION_CONTINUE,
			"rollback": modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
		}, "pause, continue or rollback")
	}
	if p.f.IsSet(flag("order")) {
		c.Order = parseEnum(p, flag("order"), map[string]modelv1.UpdateOrder{
			"stop-first":  modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
			"start-first": modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST,
		}, "stop-first or start-first")
	}
	if p.f.IsSet(flag("wait")) {
		c.Wait = parseEnum(p, flag("wait"), map[string]modelv1.UpdateWait{
			"running":   modelv1.UpdateWait_UPDATE_WAIT_RUNNING,
			"monitored": modelv1.UpdateWait_UPDATE_WAIT_MONITORED,
		}, "running or monitored")
	}
	if p.f.IsSet(flag("prepare")) {
		c.NoPrepare = !p.f.Bool(flag("prepare"))
	}
	return c
}

// parseEnum parses a flag that accepts one of a few words.
func parseEnum[T any](p *parser, name string, of map[string]T, want string) T {
	v, ok := of[p.f.String(name)]
	p.check(ok, fmt.Sprintf("--%s %s: want %s", name, quote(p.f.String(name)), want))
	return v
}
