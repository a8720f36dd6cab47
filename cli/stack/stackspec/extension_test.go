package stackspec_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func extended(own map[string]any, check *types.HealthCheckConfig, mode string) *stackspec.Stack {
	return translate(web(func(s *types.ServiceConfig) {
		s.Extensions, s.HealthCheck, s.Deploy = types.Extensions{"x-skep": own}, check, &types.DeployConfig{Mode: mode}
	}))
}

func TestAProbeReplacesTheTestOfTheFileAndUsesItsIntervals(t *testing.T) {
	t.Parallel()
	curl := &types.HealthCheckConfig{Test: []string{"CMD", "curl"}, Interval: new(types.Duration(time.Second))}
	for _, c := range []struct {
		own   map[string]any
		check *types.HealthCheckConfig
		want  *modelv1.HealthCheck
	}{
		{map[string]any{"health-http": "80/up"}, curl, &modelv1.HealthCheck{Interval: int64(time.Second), Probe: &modelv1.HealthProbe{Port: 80, HttpPath: "/up"}}},
		{map[string]any{"health-tcp": 80, "health-allow-loopback": "true"}, nil, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80, AllowLoopback: true}}},
		{map[string]any{"health-tcp": 80, "health-action": "withdraw"}, nil, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}, Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW}},
		{map[string]any{"health-action": "restart"}, nil, nil},
		{map[string]any{"no-health-helper": true}, nil, &modelv1.HealthCheck{NoHelper: true}},
		{map[string]any{"no-health-helper": false}, nil, nil},
		{map[string]any{"health-action": "withdraw"}, &types.HealthCheckConfig{Disable: true}, &modelv1.HealthCheck{Test: []string{"NONE"}}},
		{map[string]any{"health-tcp": 5432}, nil, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 5432}}},
		{map[string]any{"health-tcp": 5432}, &types.HealthCheckConfig{Disable: true}, &modelv1.HealthCheck{Test: []string{"NONE"}}},
	} {
		stack := extended(c.own, c.check, "")
		if got := stack.Services[0].Template.GetContainer().GetHealth(); !proto.Equal(got, c.want) || len(stack.Faults) > 0 {
			t.Errorf("%v: got %v, %v; want %v", c.own, got, stack.Faults, c.want)
		}
	}
}

func TestCanaryAndExclusiveTakeTheTextOfAVariable(t *testing.T) {
	t.Parallel()
	for _, own := range []map[string]any{{"canary": 2, "exclusive": true}, {"canary": "2", "exclusive": "true"}} {
		if s := extended(own, nil, "").Services[0]; s.Canaries != 2 || !s.Spec.GetExclusive() {
			t.Errorf("%#v: got %d canaries and %v, want 2 of an exclusive service", own, s.Canaries, s.Spec)
		}
	}
}

func TestAMinimumMustBeLessThanTheReplicasOfTheFile(t *testing.T) {
	t.Parallel()
	for replicas, valid := range map[*int]bool{nil: true, new(0): true, new(2): false, new(3): true} {
		stack := translate(web(func(s *types.ServiceConfig) {
			s.Extensions, s.Deploy = types.Extensions{"x-skep": map[string]any{"min-available": "2"}}, &types.DeployConfig{Replicas: replicas}
		}))
		if got := stack.Services[0].Spec; (len(stack.Faults) == 0) != valid || valid && got.GetMinAvailable() != 2 {
			t.Errorf("got %v with the faults %v, want it valid: %t", got, stack.Faults, valid)
		}
	}
}

func TestAMinimumOf0LetsTheLastTaskStop(t *testing.T) {
	t.Parallel()
	stack := translate(web(func(s *types.ServiceConfig) {
		s.Extensions = types.Extensions{"x-skep": map[string]any{"min-available": "0"}}
	}))
	if got := stack.Services[0].Spec; len(stack.Faults) > 0 || !got.GetMayStopLastTask() {
		t.Errorf("got %v with the faults %v, want may_stop_last_task", got, stack.Faults)
	}
}

func TestABadExtensionIsAFaultAtItsKey(t *testing.T) {
	t.Parallel()
	for want, own := range map[string]map[string]any{
		`x-skep.canary "-1": want a number`:         {"canary": -1},
		"x-skep.canary only a service in mode":      {"canary": 1},
		`x-skep.min-available "50%": want a number`: {"min-available": "50%"},
		"x-skep.min-available only a service in":    {"min-available": 1},
		`x-skep.exclusive "maybe"`:                  {"exclusive": "maybe"},
		`x-skep.health-http "/up": want a port`:     {"health-http": "/up"},
		"x-skep.health-tcp health-http and health-": {"health-http": 80, "health-tcp": 80},
		"x-skep.health_http want one of the keys":   {"health_http": 80},
	} {
		if got := fmt.Sprint(extended(own, nil, "global").Faults); !strings.Contains(got, want) {
			t.Errorf("%v: got the faults %s, want %s", own, got, want)
		}
	}
}

func TestAnExtensionThatWouldBeIgnoredIsAFault(t *testing.T) {
	t.Parallel()
	own := types.Extensions{"x-skep": map[string]any{"exclusive": true}}
	beside := func(key string) *types.Project {
		return web(func(s *types.ServiceConfig) { s.Extensions = types.Extensions{key: true} })
	}
	inVolume := web(func(*types.ServiceConfig) {})
	inVolume.Volumes = types.Volumes{"data": {Extensions: own}}
	for want, p := range map[string]*types.Project{
		"services.web.x-skep.exclusive want the key x-skep, with a mapping": beside("x-skep.exclusive"),
		"services.web.x-Skep want the key x-skep":                           beside("x-Skep"),
		"services.web.x-skep-exclusive want the key x-skep":                 beside("x-skep-exclusive"),
		"volumes.data.x-skep want it directly below":                        inVolume,
		"services.web.deploy.x-skep want it directly below": web(func(s *types.ServiceConfig) {
			s.Deploy = &types.DeployConfig{Extensions: own}
		}),
		"services.web.deploy.placement.x-skep want it directly below": web(func(s *types.ServiceConfig) {
			s.Deploy = &types.DeployConfig{Placement: types.Placement{Extensions: own}}
		}),
		"services.web.labels.x-skep.exclusive want x-skep directly below": web(func(s *types.ServiceConfig) {
			s.Labels = types.Labels{"x-skep.exclusive": "true", "x-team": "shop"}
		}),
		"services.web.environment.X-Skep want x-skep directly below": web(func(s *types.ServiceConfig) {
			s.Environment = types.MappingWithEquals{"X-Skep": nil}
		}),
		"services.web.deploy.labels.x-skep want x-skep directly below": web(func(s *types.ServiceConfig) {
			s.Deploy = &types.DeployConfig{Labels: types.Labels{"x-skep": ""}}
		}),
		"services.web.ports.0.x-skep.canary want the key x-skep": web(func(s *types.ServiceConfig) {
			s.Ports = []types.ServicePortConfig{{Target: 80, Extensions: types.Extensions{"x-skep.canary": 1}}}
		}),
	} {
		if got := translate(p).Faults; len(got) != 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got the faults %v, want only %s", got, want)
		}
	}
}

func TestAnchorsAndTheExtensionsOfOtherProgramsAreNoFaults(t *testing.T) {
	t.Parallel()
	p := web(func(s *types.ServiceConfig) { s.Extensions = types.Extensions{"x-other": map[string]any{"x-skep": 1}} })
	p.Extensions = types.Extensions{"x-skep": nil, "x-skep-defaults": nil}
	if got := translate(p).Faults; len(got) > 0 {
		t.Errorf("got the faults %v, want none", got)
	}
}
