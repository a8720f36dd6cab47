package machine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// previewMinimums asks which services would fall below their minimum of available tasks if the tasks of h had to stop within the
// deadline. The answer is nil if no service has a minimum.
func (j *job) previewMinimums(ctx context.Context, h *host, deadline time.Duration) (*controlv1.PreviewNodeResponse, error) {
	services, err := j.services(ctx)
	if err != nil || !slices.ContainsFunc(services, func(v *controlv1.ServiceView) bool { return v.GetService().GetSpec().GetMinAvailable() > 0 }) {
		return nil, err
	}
	return j.api.PreviewNode(ctx, &controlv1.PreviewNodeRequest{
		Ref: idOf(h.node), Availability: modelv1.Availability_AVAILABILITY_DRAIN, Deadline: new(int64(deadline)),
	})
}

// checkMinimums refuses a command before its first change if one of the hosts has tasks that a service cannot spare.
func (j *job) checkMinimums(ctx context.Context, hosts []*host, deadline time.Duration) error {
	for _, h := range hosts {
		resp, err := j.previewMinimums(ctx, h, deadline)
		if err != nil {
			return err
		}
		if refusals := resp.GetRefusals(); len(refusals) > 0 {
			return iostreams.WithHint(fmt.Errorf("the tasks of %s cannot stop: %s", h.name, strings.Join(refusals, "; ")),
				fmt.Sprintf("drain the node first, with --force if the service may fall below its minimum: %q", ctlLine("node", "update", "--availability", "drain", h.name)))
		}
	}
	return nil
}

// awaitMinimums waits until the services can spare all tasks of h at once. They can have lost a task since checkMinimums.
func (j *job) awaitMinimums(ctx context.Context, h *host) (warnings []string, err error) {
	err = j.await(ctx, h, func() (string, error) {
		resp, err := j.previewMinimums(ctx, h, 0)
		warnings = resp.GetWarnings()
		return strings.Join(resp.GetRefusals(), "; "), err
	})
	return warnings, err
}
