package agent

import (
	"slices"

	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// networkUpdates is the name of the host's problem for SetNetworkFailure.
const networkUpdates = "network-updates"

// SetNetworkFailure sends the managers the reason why the updates of the container network keep failing. An empty reason means that
// they succeed, as at the start. SetNetworkFailure never blocks.
func (a *Agent) SetNetworkFailure(reason string) {
	a.mu.Lock()
	a.networkFailure = reason
	a.mu.Unlock()
	wait.Notify(a.changed)
}

// addNetworkFailure adds that reason as the first problem of the host. It is not the description's network fault, because the node
// still serves its former ports: that fault would end its floating addresses, and the survey of its data path. The caller holds mu.
func (a *Agent) addNetworkFailure(d *modelv1.NodeDescription) {
	if a.networkFailure == "" {
		return
	}
	problem := &modelv1.HostProblem{Check: networkUpdates, Broken: true, Message: "the daemon cannot update the container network: " + a.networkFailure, Command: "ctl network check"}
	d.HostProblems = slices.Concat([]*modelv1.HostProblem{problem}, d.GetHostProblems())
}
