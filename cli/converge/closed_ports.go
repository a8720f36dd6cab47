package converge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// confirmTime limits the wait for nodes that are not Down. After it, the command reports them.
const confirmTime = 10 * time.Second

// confirmPauses begin short, because healthy nodes confirm within milliseconds.
var confirmPauses = wait.Backoff{First: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// AwaitClosedPorts waits until every node has confirmed the ports that the services have removed or limited, also in an earlier command.
// If a node does not, it returns an error with the exit code [iostreams.ExitPartial].
func AwaitClosedPorts(ctx context.Context, api *conn.Conn, services *controlv1.Filter) error {
	api.Waiting("the nodes to confirm that they have closed the ports")
	for began, pause := time.Now(), confirmPauses.First; ; pause = confirmPauses.Next(pause) {
		views, err := conn.ListServices(ctx, api, services)
		if err != nil && !conn.Retryable(err) {
			return err
		}
		if err == nil && (time.Since(began) >= confirmTime || !slices.ContainsFunc(views, expectsConfirmation)) {
			return openPortsError(views)
		}
		if !wait.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

func expectsConfirmation(v *controlv1.ServiceView) bool {
	return slices.ContainsFunc(v.GetUnconfirmedNodes(), func(n *controlv1.UnconfirmedNode) bool { return !n.GetDown() })
}

// openPortsError returns an error for each service with unconfirmed nodes.
func openPortsError(views []*controlv1.ServiceView) error {
	var errs []error
	for _, v := range views {
		var nodes []string
		for _, n := range v.GetUnconfirmedNodes() {
			nodes = append(nodes, n.GetName())
		}
		if len(nodes) == 0 {
			continue
		}
		slices.Sort(nodes)
		service, result := v.GetService().GetSpec().GetName(), "is updated, but a removed or limited port"
		if v.GetService().GetRemoving() {
			result = "is removed, but its port"
		}
		err := fmt.Errorf("service %s %s can still be open on %s; a node closes the port when it has applied the change",
			service, result, strings.Join(nodes, ", "))
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Hint: "ctl explain " + service, Err: err})
	}
	return errors.Join(errs...)
}
