//go:build lab

package upgrade

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/integration/internal/lab"
)

// deployStack returns the command that deploys a stack with a job and a service. release is the value of a variable of the service.
func deployStack(release string) string {
	return fmt.Sprintf(`echo '
services:
  migrate: {image: alpine, command: ["true"], deploy: {mode: replicated-job}}
  web:
    image: alpine
    command: [sleep, "1000000"]
    stop_grace_period: 0s
    environment: [RELEASE=%s]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}}
' | ctl stack deploy -c - shop`, release)
}

// checkStackWithNewLeader deploys one stack with both versions of ctl in turn. m1 leads, and is the only upgraded manager.
func (s *swarm) checkStackWithNewLeader() {
	s.Helper()
	upgraded, released := s.member("m1"), s.member("m2")
	s.mustRun(released, deployStack("1"))
	s.mustRun(upgraded, deployStack("2"))
	s.mustRun(released, deployStack("3"))
	s.checkRelease("3")

	// A pipeline with today's ctl reaches a follower of the released version first.
	const todays = "ctl() { " + lab.BinDir + "/" + string(newVersion) + `/ctl "$@"; }; export XDG_CONFIG_HOME=/tmp/pipeline; `
	s.mustRun(released, "ctl user create pipeline --role operator -o /tmp/pipeline.context")
	s.mustRun(released, todays+"ctl context create swarm --from /tmp/pipeline.context")
	hosts := fmt.Sprintf("export CTL_CONTEXT=swarm CTL_HOST=tcp://%s:2377,tcp://%s:2377; ", released.Address(), upgraded.Address())
	s.mustRun(released, todays+hosts+deployStack("4"))
	s.checkRelease("4")
	s.mustRun(upgraded, "ctl stack rollback shop")
	s.checkRelease("2")
}

// checkStackWithOldLeader expects that today's ctl changes nothing while the leader has the released version, and removes the stack.
func (s *swarm) checkStackWithOldLeader() {
	s.Helper()
	_, err := s.member("m1").Run(s.Context(), deployStack("5"))
	if err == nil || !strings.Contains(err.Error(), "upgrade the managers") {
		s.Errorf("a deployment with a leader of the released version: got %v, want a refusal with the next step", err)
	}
	s.checkRelease("2")
	s.mustRun(s.member("m1"), "ctl stack rm shop")
}

func (s *swarm) checkRelease(want string) {
	s.Helper()
	if got := s.mustRun(s.member("m1"), "ctl service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' shop_web"); !strings.Contains(got, "RELEASE="+want) {
		s.Errorf("shop_web has the variables %s, want RELEASE=%s", got, want)
	}
}
