package spec

import (
	"fmt"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// policies applies the flags for restarts, updates and rollbacks. A policy gets the default values if at least one of its flags is
// set, as in Swarm. Without any flag the manager chooses the policy.
func (p *parser) policies(svc *modelv1.ServiceSpec) {
	p.restart(svc)
	if servicemode.IsJob(svc) {
		p.jobRestart(svc.GetRestart())
		p.refuseUpdateFlags()
		return
	}
	svc.Update = p.updateConfig("update", svc.Update)
	if p.any("update-monitor", "update-wait") { // a time of 0 returns to the default
		svc.MonitorsEachStep = svc.GetUpdate().GetMonitor() != 0
	}
	svc.Rollback = p.updateConfig("rollback", svc.Rollback)
	p.check(svc.GetRollback().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
		"--rollback-failure-action rollback: a rollback cannot be rolled back; want pause or continue")
}

func (p *parser) restart(svc *modelv1.ServiceSpec) {
	if !p.any("restart-condition", "restart-delay", "restart-max-delay", "restart-max-attempts", "restart-window") {
		return
	}
	if svc.Restart == nil {
		svc.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: int64(servicespec.DefaultRestartDelay)}
	}
	r := svc.Restart
	setEnum(p, &r.Condition, "restart-condition", map[string]modelv1.RestartCondition{
		"none":       modelv1.RestartCondition_RESTART_CONDITION_NONE,
		"on-failure": modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE,
		"any":        modelv1.RestartCondition_RESTART_CONDITION_ANY,
	}, "none, on-failure or any")
	set(p, &r.Delay, "restart-delay", p.duration)
	set(p, &r.MaxDelay, "restart-max-delay", p.duration)
	set(p, &r.MaxAttempts, "restart-max-attempts", p.count)
	set(p, &r.Window, "restart-window", p.duration)
}

// updateConfig applies the flags that start with prefix to c.
func (p *parser) updateConfig(prefix string, c *modelv1.UpdateConfig) *modelv1.UpdateConfig {
	flag := func(name string) string { return prefix + "-" + name }
	if !p.any(flag("parallelism"), flag("delay"), flag("failure-action"), flag("monitor"),
		flag("max-failure-ratio"), flag("order"), flag("wait"), flag("prepare")) {
		return c
	}
	if c == nil {
		c = servicespec.DefaultUpdate()
	}
	set(p, &c.Parallelism, flag("parallelism"), p.count)
	set(p, &c.Delay, flag("delay"), p.duration)
	set(p, &c.Monitor, flag("monitor"), p.duration)
	set(p, &c.MaxFailureRatio, flag("max-failure-ratio"), p.ratio)
	setEnum(p, &c.FailureAction, flag("failure-action"), map[string]modelv1.FailureAction{
		"pause":    modelv1.FailureAction_FAILURE_ACTION_PAUSE,
		"continue": modelv1.FailureAction_FAILURE_ACTION_CONTINUE,
		"rollback": modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
	}, "pause, continue or rollback")
	setEnum(p, &c.Order, flag("order"), map[string]modelv1.UpdateOrder{
		"stop-first":  modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
		"start-first": modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST,
	}, "stop-first or start-first")
	setEnum(p, &c.Wait, flag("wait"), map[string]modelv1.UpdateWait{
		"running":   modelv1.UpdateWait_UPDATE_WAIT_RUNNING,
		"monitored": modelv1.UpdateWait_UPDATE_WAIT_MONITORED,
	}, "running or monitored")
	if p.f.IsSet(flag("prepare")) {
		c.NoPrepare = !p.f.Bool(flag("prepare"))
	}
	return c
}

// setEnum is set for a flag that accepts one of a few words.
func setEnum[T any](p *parser, to *T, name string, of map[string]T, want string) {
	if !p.f.IsSet(name) {
		return
	}
	v, ok := of[p.f.String(name)]
	p.check(ok, fmt.Sprintf("--%s %s: want %s", name, quote(p.f.String(name)), want))
	*to = v
}
