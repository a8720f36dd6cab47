package converge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rollout"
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
	return awaitClosedPorts(ctx, api, func() ([]*controlv1.ServiceView, error) { return conn.ListServices(ctx, api, services) })
}

// AwaitClosedPortsOf is AwaitClosedPorts for the service with a name, and for removed services that had this name.
func AwaitClosedPortsOf(ctx context.Context, api *conn.Conn, name string) error {
	return awaitClosedPorts(ctx, api, func() ([]*controlv1.ServiceView, error) {
		views, err := conn.ListServices(ctx, api, &controlv1.Filter{Names: []string{name}}) // the filter compares the beginning
		return slices.DeleteFunc(views, func(v *controlv1.ServiceView) bool { return v.GetService().GetSpec().GetName() != name }), err
	})
}

func awaitClosedPorts(ctx context.Context, api *conn.Conn, list func() ([]*controlv1.ServiceView, error)) error {
	api.Waiting("the nodes to confirm that they have closed the ports")
	for began, pause := time.Now(), confirmPauses.First; ; pause = confirmPauses.Next(pause) {
		views, err := list()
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
		svc := v.GetService()
		service := svc.GetSpec().GetName()
		result, remedy, hint := "is updated, but a removed or limited port", "a node closes the port when it has applied the change", "ctl explain "+service
		switch {
		case svc.GetRemoving(): // another service can have the name
			result, hint = "is removed, but its port", "ctl explain "+formatter.ID(svc.GetId())
		case rollout.Of(svc).AwaitsPromotion:
			remedy = "a port with mode=host stays open until you promote the canaries"
		}
		err := fmt.Errorf("service %s %s can still be open on %s; %s", service, result, strings.Join(nodes, ", "), remedy)
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Hint: hint, Err: err})
	}
	return errors.Join(errs...)
}
